package control

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/lampause/lampause/job"
)

func jobPath(id job.ID, rest string) string { return "/v1/jobs/" + id.String() + rest }

// Nodes lists the nodes of the cluster.
//
// Expected errors: *apierror.Error.
func (c *Client) Nodes(ctx context.Context) ([]Node, error) {
	var nodes []Node
	old, err := c.list(ctx, "/v1/nodes", &nodes)
	for i := range nodes {
		nodes[i].Old = old
	}
	return nodes, err
}

// Jobs lists the jobs that the scheduler remembers, oldest first.
//
// Expected errors: *apierror.Error.
func (c *Client) Jobs(ctx context.Context) ([]Job, error) {
	var jobs []Job
	old, err := c.list(ctx, "/v1/jobs", &jobs)
	for i := range jobs {
		jobs[i].Old = old
	}
	return jobs, err
}

// StoredJobs lists the jobs of earlier clusters whose checkpoints are on the nodes.
//
// Expected errors: *apierror.Error.
func (c *Client) StoredJobs(ctx context.Context) (jobs []Job, err error) {
	err = c.call(ctx, request{method: http.MethodGet, path: "/v1/stored"}, &jobs)
	return jobs, err
}

// Sweep deletes the images of the jobs that have ended for good.
//
// Expected errors: *apierror.Error.
func (c *Client) Sweep(ctx context.Context) error {
	return c.command(ctx, "/v1/sweep", nil)
}

// Job describes one job.
//
// Expected errors: apierror.NoSuch for an unknown job.
func (c *Client) Job(ctx context.Context, id job.ID) (JobDetail, error) {
	var d JobDetail
	old, err := c.list(ctx, jobPath(id, ""), &d)
	d.Old = old
	return d, err
}

// Halt is the order to end a cluster of hosts.
type Halt struct {
	Purge  bool `json:"purge"`            // the images of jobs go, too
	Partly bool `json:"partly,omitempty"` // some nodes cannot be told; set by the daemon that is asked
}

// Halted says how far the order came.
type Halted struct {
	Nodes  int          `json:"nodes"`
	Missed []job.NodeID `json:"missed,omitempty"` // could not be told
}

// Halt ends all daemons of the cluster, with everything that runs on their nodes.
//
// Expected errors: *apierror.Error; ErrNoDaemon.
func (c *Client) Halt(ctx context.Context, order Halt) (Halted, error) {
	var h Halted
	err := c.call(ctx, request{method: http.MethodPost, path: "/v1/halt", in: order, silence: answerTimeout}, &h)
	return h, err
}

// Drain is the order to keep nodes free, or to take that back. Ranks that are there leave now
// or, if there is enough time, some time before By.
type Drain struct {
	Nodes []job.NodeID `json:"nodes"`
	Off   bool         `json:"off,omitempty"`
	By    time.Time    `json:"by,omitzero"`
}

// Drained says what became of the jobs that had ranks on drained nodes; with By, what will
// before that time.
type Drained struct {
	By   time.Time `json:"by,omitzero"`
	Jobs []Leave   `json:"jobs"`
}

// Leave is how the ranks of a job left drained nodes: they went From there To others, the
// job ended, or they are still there and Stays says why. Untried says of a job that is still
// to leave that it has no checkpoint yet.
type Leave struct {
	Job   job.ID       `json:"job"`
	Name  string       `json:"name"`
	From  []job.NodeID `json:"from"`
	To    []job.NodeID `json:"to,omitempty"`
	Ended bool         `json:"ended,omitempty"`
	Stays string       `json:"stays,omitempty"`

	Untried bool `json:"untried,omitempty"`
}

// Drain keeps nodes free and has their ranks go elsewhere. It returns when they run there.
//
// Expected errors: *apierror.Error.
func (c *Client) Drain(ctx context.Context, order Drain) (Drained, error) {
	var d Drained
	err := c.call(ctx, request{method: http.MethodPost, path: "/v1/nodes/drain", in: order, again: true, silence: answerTimeout, patient: true}, &d)
	return d, err
}

// leaveTimeout is more than a node's good-bye takes.
const leaveTimeout = 30 * time.Second

// Leave has a node without ranks leave the cluster and end. It must not be the one that is
// asked.
//
// Expected errors: *apierror.Error when others need its vote or its images.
func (c *Client) Leave(ctx context.Context, node job.NodeID) error {
	return c.call(ctx, request{method: http.MethodPost, path: "/v1/nodes/" + url.PathEscape(string(node)) + "/leave", silence: leaveTimeout}, nil)
}

// Submit starts a job and returns once it is in the log. The submission carries
// a random key, so that it starts one job however often it is sent.
//
// Expected errors: *apierror.Error.
func (c *Client) Submit(ctx context.Context, spec job.Spec) (job.ID, error) {
	var s Submitted
	err := c.call(ctx, request{method: http.MethodPost, path: "/v1/jobs", key: rand.Text(), in: spec, again: true, silence: answerTimeout}, &s)
	return s.Job, err
}

// Checkpoint asks for a checkpoint now and returns once its epoch is
// committed, or could not be.
//
// Expected errors: *apierror.Error.
func (c *Client) Checkpoint(ctx context.Context, id job.ID) (Checkpointed, error) {
	var done Checkpointed
	err := c.command(ctx, jobPath(id, "/checkpoint"), &done)
	return done, err
}

// Verb is an order to a job that is harmless when it arrives twice.
type Verb string

// The verbs. Vacate takes a checkpoint, ends the ranks and frees the nodes;
// the job can be restarted. Kill ends the job.
const (
	Suspend Verb = "suspend"
	Resume  Verb = "resume"
	Vacate  Verb = "vacate"
	Kill    Verb = "kill"
)

// Do gives an order and returns when it is carried out.
//
// Expected errors: *apierror.Error.
func (c *Client) Do(ctx context.Context, id job.ID, v Verb) error {
	r := request{method: http.MethodPost, path: jobPath(id, "/"+string(v)), again: true, silence: answerTimeout}
	if v == Vacate { // a checkpoint comes first
		r.silence, r.againPath = 0, r.path+"?again=1"
	}
	return c.call(ctx, r, nil)
}

// Restart starts a job anew from the images of an epoch; 0 is the newest. noSpare replaces
// that of its job.Spec, unless it is empty.
//
// Expected errors: *apierror.Error.
func (c *Client) Restart(ctx context.Context, id job.ID, epoch job.Epoch, noSpare string) (s Submitted, err error) {
	return c.RestartWith(ctx, id, epoch, noSpare, job.ConflictRefuse)
}

// RestartWith is Restart with a choice for files that somebody else has changed.
//
// Expected errors: *apierror.Error, with job.ExitConflict for a refusal because of such files.
func (c *Client) RestartWith(ctx context.Context, id job.ID, epoch job.Epoch, noSpare string, on job.OnConflict) (s Submitted, err error) {
	return c.RestartJob(ctx, id, Shared{Epoch: epoch, NoSpare: noSpare, OnConflict: on})
}

// RestartJob is Restart with all choices of RestartFrom. It ignores how.Dir.
//
// Expected errors: as RestartWith.
func (c *Client) RestartJob(ctx context.Context, id job.ID, how Shared) (s Submitted, err error) {
	path := jobPath(id, "/restart?epoch="+strconv.FormatUint(uint64(how.Epoch), 10)+"&no_spare="+url.QueryEscape(how.NoSpare))
	if how.OnConflict != job.ConflictRefuse {
		path += "&on_conflict=" + url.QueryEscape(string(how.OnConflict))
	}
	if how.OldPrograms != "" {
		path += "&old_programs=" + url.QueryEscape(how.OldPrograms)
	}
	err = c.call(ctx, request{method: http.MethodPost, path: path}, &s)
	return s, err
}

// Signal sends signal number n to every rank, once.
//
// Expected errors: *apierror.Error.
func (c *Client) Signal(ctx context.Context, id job.ID, n int) error {
	return c.call(ctx, request{method: http.MethodPost, path: jobPath(id, "/signal?n="+strconv.Itoa(n)), silence: answerTimeout}, nil)
}

// Stdin hands data, the bytes at offset of rank 0's standard input, to the
// job and returns once they are taken, or when the program did not read for a
// while: the answer says how far it came. eof says that nothing follows them.
// Sending the same bytes twice is harmless.
//
// Expected errors: apierror.Ended when the job has ended or rank 0
// has closed its input.
func (c *Client) Stdin(ctx context.Context, id job.ID, offset int64, data []byte, eof bool) (StdinTaken, error) {
	q := "/stdin?offset=" + strconv.FormatInt(offset, 10)
	if eof {
		q += "&eof=1"
	}
	var taken StdinTaken
	err := c.call(ctx, request{method: http.MethodPost, path: jobPath(id, q), body: data, again: true, silence: answerTimeout, patient: true}, &taken)
	return taken, err
}

// Word is what a leader says to an mpirun whose job must not go on without it. Only a word
// that is said again proves that mpirun was there when it was given out.
type Word struct {
	Term  uint64        `json:"term"`
	At    time.Duration `json:"at_ns"` // of that leader's clock
	Epoch job.Epoch     `json:"epoch"` // newest committed one of the job, 0 = none

	// Limit is how long after this word ranks may compute if it is not said again. 0: for ever,
	// which is also what daemons say that do not know of it.
	Limit time.Duration `json:"limit_ns"`

	// Last is said by an mpirun that will not give the job up any more: it knows how the job
	// ended, or leaves it to itself.
	Last bool `json:"last,omitempty"`
}

// Contact says the newest word of a leader again, and returns the next one. It does not
// insist: whoever needs the contact calls it over and over.
//
// Expected errors: *apierror.Error; ErrNoDaemon; the context's.
func (c *Client) Contact(ctx context.Context, id job.ID, said Word) (Word, error) {
	var next Word
	err := c.call(ctx, request{method: http.MethodPost, path: jobPath(id, "/contact"), in: said}, &next)
	return next, err
}

// Wait returns how the job ended, once it has.
//
// Expected errors: *apierror.Error; the context's.
func (c *Client) Wait(ctx context.Context, id job.ID) (Ended, error) {
	var e Ended
	err := c.call(ctx, request{method: http.MethodGet, path: jobPath(id, "/wait"), again: true, silence: readTimeout, patient: true}, &e)
	return e, err
}

// EventFilter chooses events. Job 0 is all jobs; After skips events up to that
// Seq; Follow keeps the stream open.
type EventFilter struct {
	Job    job.ID
	After  uint64
	Follow bool
}

func (f EventFilter) query(old bool) string {
	q := url.Values{}
	if old && !f.Follow {
		q.Set("old", "1")
	}
	if f.Job != 0 {
		q.Set("job", f.Job.String())
	}
	if f.After != 0 {
		q.Set("after", strconv.FormatUint(f.After, 10))
	}
	if f.Follow {
		q.Set("follow", "1")
	}
	if len(q) == 0 {
		return ""
	}
	return "?" + q.Encode()
}
