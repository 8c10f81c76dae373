package api

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// Conductor is what this node does while it leads.
type Conductor interface {
	Term() (uint64, bool) // false while this node does not lead
	Suspects(ctx context.Context) map[job.NodeID]bool
	Event(conduct.Event)
	Verb(ctx context.Context, v conduct.Verb) (conduct.Answer, error)
	Contact(ctx context.Context, j *scheduler.Job, said control.Word) (control.Word, error)
	Awaited(j *scheduler.Job) bool // its mpirun may still wait for it
}

// Images gives access to the images that all nodes hold together.
type Images interface {
	Collect(ctx context.Context, id job.ID, epoch job.Epoch) (scheduler.Job, error)
	Printed(ctx context.Context, id job.ID, e scheduler.Epoch) control.Cursor

	// Save stores an epoch in a shared directory; From finds a job there. Take begins the job's next
	// life, GiveBack undoes Take, and Release records that a life has ended or is about to.
	Take(ctx context.Context, dir string, j *scheduler.Job, next, former string) error
	GiveBack(ctx context.Context, dir string, j *scheduler.Job, next string) error
	Release(ctx context.Context, dir string, j *scheduler.Job, over bool) error
	Save(ctx context.Context, id job.ID, e job.Epoch, dir string) (bytes int64, err error)
	From(ctx context.Context, dir string, by nodeapi.Owner, e job.Epoch) (j scheduler.Job, printed string, err error)
}

// Config is what an API needs.
type Config struct {
	State   func() *scheduler.State
	Changed func(after uint64) <-chan struct{} // closed once the state is newer than index after
	Apply   func(context.Context, scheduler.Command) error
	Lead    Conductor
	Images  Images
	Raft    func() map[job.NodeID]string // each node's role in raft, for display
	Absent  func() map[job.NodeID]bool   // nodes that gossip does not find alive
	Peers   *nodeapi.Peers
	Site    string // configuration file of the machine
	Log     zerolog.Logger

	// Readings returns the progress of the nodes with a job.
	Readings func(*scheduler.Job) []meter.Reading

	// Conflicts lists the files that keep a job from being restarted at an epoch. If it is nil, only the pods check.
	Conflicts func(context.Context, *job.Spec, job.Epoch) ([]job.Conflict, error)
	// Acked returns how much output had been read at the newest epoch of a job, whose images are in the
	// shared directory dir unless that is "". If it is nil, all output counts as read.
	Acked func(ctx context.Context, j *scheduler.Job, dir string) control.Cursor
	// Earlier finds the jobs of earlier clusters in the nodes' stores, and DropEnded deletes the images of
	// ended jobs there. Both may be nil.
	Earlier   func(context.Context, *scheduler.State) []scheduler.Job
	DropEnded func(context.Context, *scheduler.State) error
}

// API answers requests of lam and mpirun from the replicated state. Requests carry
// their caller in the context.
type API struct {
	cfg     Config
	outlook outlook
}

// New returns an API.
func New(cfg Config) *API { return &API{cfg: cfg} }

// Handler returns the routes of package control.
func (a *API) Handler() http.Handler {
	mux := http.NewServeMux()
	get(mux, "GET /v1/nodes", a.nodes)
	get(mux, "GET /v1/spares", a.spares)
	get(mux, "GET /v1/progress", a.progress)
	get(mux, "GET /v1/jobs", a.jobs)
	get(mux, "GET /v1/stored", a.storedJobs)
	get(mux, "GET /v1/jobs/{job}", a.job)
	get(mux, "GET /v1/jobs/{job}/protection", a.protection)
	get(mux, "POST /v1/jobs", a.submit)
	get(mux, "POST /v1/jobs/{job}/checkpoint", a.checkpoint)
	get(mux, "POST /v1/jobs/{job}/restart", a.restart)
	get(mux, "POST /v1/jobs/{job}/suspend", a.verb(conduct.Verb{Kind: conduct.VerbSuspend}))
	get(mux, "POST /v1/jobs/{job}/resume", a.verb(conduct.Verb{Kind: conduct.VerbResume}))
	get(mux, "POST /v1/jobs/{job}/vacate", a.vacate)
	get(mux, "POST /v1/restart", a.restartFrom)
	get(mux, "POST /v1/release", a.release)
	get(mux, "POST /v1/nodes/{node}/lost", a.declareLost)
	get(mux, "POST /v1/sweep", a.sweep)
	get(mux, "POST /v1/jobs/{job}/kill", a.verb(conduct.Verb{Kind: conduct.VerbKill, Code: 128 + 9, Reason: "killed by its user"}))
	get(mux, "POST /v1/jobs/{job}/preflight", a.preflight)
	get(mux, "POST /v1/jobs/{job}/signal", a.signal)
	get(mux, "POST /v1/jobs/{job}/contact", a.contact)
	get(mux, "POST /v1/jobs/{job}/output/ack", a.acknowledge)
	mux.HandleFunc("GET /v1/jobs/{job}/wait", a.wait)
	mux.HandleFunc("POST /v1/jobs/{job}/stdin", a.stdin)
	mux.HandleFunc("GET /v1/jobs/{job}/output", a.output)
	mux.HandleFunc("GET /v1/events", a.events)
	mux.HandleFunc("POST /v1/nodes/drain", a.drain)
	return mux
}

// get registers a request whose answer is JSON.
func get(mux *http.ServeMux, pattern string, do func(*http.Request) (any, error)) {
	mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		out, err := do(r)
		if err != nil {
			apierror.Write(w, err)
			return
		}
		nodeapi.WriteJSON(w, out)
	})
}

func (a *API) nodes(r *http.Request) (any, error) {
	suspects := a.cfg.Absent
	if _, ok := a.cfg.Lead.Term(); ok {
		suspects = func() map[job.NodeID]bool { return a.cfg.Lead.Suspects(r.Context()) }
	}
	return nodesView(a.cfg.State(), suspects(), a.cfg.Raft()), nil
}

// jobs lists the caller's jobs.
func (a *API) jobs(r *http.Request) (any, error) {
	st := a.cfg.State()
	out := []control.Job{}
	for _, id := range st.JobIDs() {
		if mine(r, st.Jobs[id]) {
			out = append(out, jobView(st, st.Jobs[id]))
		}
	}
	return out, nil
}

// mine reports whether the caller of a request may see the job.
func mine(r *http.Request, j *scheduler.Job) bool {
	c, ok := control.CallerOf(r.Context())
	return ok && c.May(j.Spec.UID)
}

// find returns the job that a request names.
//
// Expected errors: apierror.Malformed, apierror.NoSuch, apierror.Forbidden.
func (a *API) find(r *http.Request) (*scheduler.State, *scheduler.Job, error) {
	id, err := job.ParseID(r.PathValue("job"))
	if err != nil {
		return nil, nil, apierror.New(apierror.Malformed, "%w", err)
	}
	st := a.cfg.State()
	j, ok := st.Jobs[id]
	if !ok {
		return nil, nil, apierror.New(apierror.NoSuch, "no job %d; `lam jobs` lists them", id)
	}
	if !mine(r, j) {
		return nil, nil, apierror.New(apierror.Forbidden, "job %d belongs to another user", j.ID)
	}
	return st, j, nil
}

// contact records that the mpirun of a job is alive.
func (a *API) contact(r *http.Request) (any, error) {
	_, j, err := a.find(r)
	if err != nil {
		return nil, err
	}
	var said control.Word
	if err := nodeapi.ReadJSON(r, &said); err != nil {
		return nil, err
	}
	if said.Last {
		return said, a.applyRepeatable(r.Context(), scheduler.Command{Unbind: &scheduler.Unbind{Job: j.ID}})
	}
	return a.cfg.Lead.Contact(r.Context(), j, said)
}

func (a *API) job(r *http.Request) (any, error) {
	st, j, err := a.find(r)
	if err != nil {
		return nil, err
	}
	return detailView(st, j), nil
}

func (a *API) submit(r *http.Request) (any, error) {
	c, ok := control.CallerOf(r.Context())
	if !ok {
		return nil, apierror.New(apierror.Forbidden, "caller not known")
	}
	var spec job.Spec
	if err := json.NewDecoder(http.MaxBytesReader(nil, r.Body, nodeapi.MaxBody)).Decode(&spec); err != nil {
		return nil, apierror.New(apierror.Malformed, "malformed job: %w", err)
	}
	spec.UID, spec.GID, spec.Groups = c.UID, c.GID, c.Groups
	if err := spec.Validate(); err != nil {
		return nil, apierror.New(apierror.Malformed, "%w", err)
	}
	if spec.PIDs == (job.PIDs{}) {
		spec.PIDs = job.DrawPIDs(smallestPIDMax(a.cfg.State()), spec.Env)
	}
	if spec.Class == job.ClassUrgent {
		if err := a.mayDisplace(r.Context(), c); err != nil {
			return nil, apierror.New(apierror.Forbidden, "--class urgent: %w", err)
		}
	}
	key := r.Header.Get(control.HeaderKey)
	if key == "" {
		key = rand.Text()
	}
	if err := a.applyRepeatable(r.Context(), scheduler.Command{Submit: &scheduler.Submit{Key: key, Spec: spec, FromStart: true}}); err != nil {
		return nil, err
	}
	id, ok := a.cfg.State().Keys[key]
	if !ok {
		return nil, fmt.Errorf("submit: the log took the job but does not know it")
	}
	return control.Submitted{Job: id}, nil
}

// smallestPIDMax returns the smallest pid_max of the living nodes, as a recovery may take a job to any of them.
func smallestPIDMax(st *scheduler.State) int {
	var all []int
	for _, n := range st.AliveNodes() {
		if n.Machine != nil {
			all = append(all, n.Machine.PIDMax)
		}
	}
	return job.SmallestPIDMax(all)
}

// wait answers once the job has ended.
func (a *API) wait(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	p := newPulse(w)
	defer p.stop()
	for {
		st, j, err := a.find(r)
		switch {
		case err != nil && p.felt:
			panic(http.ErrAbortHandler) // the client retries, and then gets the reason
		case err != nil:
			apierror.Write(w, err)
			return
		case j.State.Final():
			a.awaitTidy(r, p, j)
			nodeapi.WriteJSON(w, endedView(j))
			return
		case !p.until(r.Context(), a.cfg.Changed(st.Index)):
			return
		}
	}
}

// How long the user waits for the cleanup of an ended job. A user who has asked twice to
// end the job waits one second.
const (
	tidyMax    = 3 * time.Second
	tidyFailed = 700 * time.Millisecond
)

// awaitTidy waits until no journal of an ended job is left beside its files: the user may
// copy the files, or halt the cluster, as soon as the job's end is reported.
func (a *API) awaitTidy(r *http.Request, p *pulse, ended *scheduler.Job) {
	limit := tidyMax
	if ended.ExitCode != nil && *ended.ExitCode != 0 {
		limit = tidyFailed
	}
	ctx, cancel := context.WithTimeout(r.Context(), limit)
	defer cancel()
	for {
		st, j, err := a.find(r)
		if err != nil || !j.Spec.Undoes() || j.KeepImages || j.Retired || !p.until(ctx, a.cfg.Changed(st.Index)) {
			return
		}
	}
}

// ask gives a verb to the conductor.
func (a *API) ask(r *http.Request, v conduct.Verb) (conduct.Answer, error) {
	_, j, err := a.find(r)
	if err != nil {
		return conduct.Answer{}, err
	}
	v.Job = j.ID
	return a.cfg.Lead.Verb(r.Context(), v)
}

func (a *API) verb(v conduct.Verb) func(*http.Request) (any, error) {
	return func(r *http.Request) (any, error) {
		v := v
		if code := r.URL.Query().Get("code"); code != "" && v.Kind == conduct.VerbKill {
			n, err := intQuery(r, "code")
			if err != nil {
				return nil, err
			}
			v.Code = n
		}
		_, err := a.ask(r, v)
		return struct{}{}, err
	}
}

func (a *API) checkpoint(r *http.Request) (any, error) {
	if dir := r.URL.Query().Get("to"); dir != "" {
		return a.saved(r, dir, conduct.VerbCheckpoint)
	}
	ans, err := a.ask(r, conduct.Verb{Kind: conduct.VerbCheckpoint})
	if err != nil {
		return nil, err
	}
	return control.Checkpointed{Epoch: ans.Epoch, Bytes: ans.Bytes, StallMS: ans.StallMS}, nil
}

// askAtOnce is how many nodes are asked at a time.
const askAtOnce = 64

// signal sends a signal to every pod of the job.
func (a *API) signal(r *http.Request) (any, error) {
	_, j, err := a.find(r)
	if err != nil {
		return nil, err
	}
	n, err := intQuery(r, "n")
	if err != nil {
		return nil, err
	}
	term, ok := a.cfg.Lead.Term()
	if !ok {
		return nil, nodeapi.ErrNotLeading
	}
	ctx, cancel := context.WithTimeout(r.Context(), nodeapi.ShortMax)
	defer cancel()
	s := podapi.Signal{Header: podapi.Header{Term: term, Job: j.ID, Incarnation: j.Incarnation}, Signal: n}
	errs := make([]error, len(j.Pods))
	nodeapi.AtMost(askAtOnce, len(j.Pods), func(i int) {
		errs[i] = a.cfg.Peers.Call(ctx, j.Pods[i].Node, http.MethodPost, nodeapi.PodPath(job.PodID{Job: j.ID, Pod: j.Pods[i].Index}, podapi.PathSignal), s, nil)
	})
	return struct{}{}, errors.Join(errs...)
}

// events streams past events, oldest first, and with ?follow=1 new ones as well.
func (a *API) events(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	var id job.ID
	var after uint64
	var err error
	if v := q.Get("job"); v != "" {
		if id, err = job.ParseID(v); err != nil {
			apierror.Write(w, apierror.New(apierror.Malformed, "%w", err))
			return
		}
	}
	if v := q.Get("after"); v != "" {
		if after, err = strconv.ParseUint(v, 10, 64); err != nil {
			apierror.Write(w, apierror.New(apierror.Malformed, "after=%q: not a number", v))
			return
		}
	}
	enc, flush := nodeapi.JSONLines(w)
	p := newPulse(w)
	defer p.stop()
	for {
		st := a.cfg.State()
		for _, e := range st.Events {
			if e.Seq <= after || (id != 0 && e.Job != id) {
				continue
			}
			if j := st.Jobs[e.Job]; j != nil && !mine(r, j) {
				continue
			}
			after = e.Seq
			if enc.Encode(eventView(e)) != nil {
				return
			}
		}
		if q.Get("follow") != "1" {
			_ = enc.Encode(control.StreamEnd{End: true}) // the client may be gone
			return
		}
		flush()
		if !p.until(r.Context(), a.cfg.Changed(st.Index)) {
			return
		}
	}
}

// pulse sends heartbeats (control.Beat) to a client whose answer takes long. It is not safe
// for concurrent use.
type pulse struct {
	w    http.ResponseWriter
	tick *time.Ticker
	felt bool // the answer has begun
}

func newPulse(w http.ResponseWriter) *pulse { return &pulse{w: w, tick: time.NewTicker(control.Beat)} }

func (p *pulse) stop() { p.tick.Stop() }

// beat sends a heartbeat.
func (p *pulse) beat() {
	p.felt = true
	_, _ = p.w.Write([]byte{'\n'}) // the context of a client that went away ends
	_ = http.NewResponseController(p.w).Flush()
}

// until waits for a change; it returns false when the request is over.
func (p *pulse) until(ctx context.Context, change <-chan struct{}) bool {
	for {
		select {
		case <-change:
			return true
		case <-p.tick.C:
			p.beat()
		case <-ctx.Done():
			return false
		}
	}
}

func intQuery(r *http.Request, key string) (int, error) {
	v := r.URL.Query().Get(key)
	n, err := strconv.Atoi(v)
	if err != nil {
		return 0, apierror.New(apierror.Malformed, "%s=%q: not a number", key, v)
	}
	return n, nil
}
