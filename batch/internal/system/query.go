package system

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"os/user"
	"slices"
)

// Status is what a server says of a job. The zero value is a job that waits.
type Status struct {
	Ended   bool
	Unknown bool // to the server, and so Ended
	// MayReturn says that the server shows the end of a run as that of the job, until it has carried out a requeue.
	MayReturn bool
	Running   bool
	State     string // Slurm's word for it
	Error     string // why Grid Engine keeps the job in its queue, and does not start it
}

// Querier asks batch systems about any job of the user.
type Querier interface {
	// Query asks the job's own server.
	//
	// Expected errors: ErrCannotAsk; one for silence, for another server, and for an answer that is not understood.
	Query(ctx context.Context, id Identity) (Status, error)
	// Resuming returns the jobs in the queue whose JobVariable names a ledger. Slurm does not show variables.
	Resuming(ctx context.Context, kind Kind, ledger string) ([]Identity, error)
}

// ErrCannotAsk says that lam knows no command that reports on a job.
var ErrCannotAsk = errors.New("its batch system cannot be asked")

// Client is the Querier that runs the commands of batch systems. Query is not safe for concurrent use.
type Client struct {
	Ask Asker // RunIn

	getenv     func(string) string
	schedulers []Scheduler
	lists      bool
	silent     map[string]error             // by server: each question would take AskLimit again
	resuming   map[Kind]map[Identity]string // values of JobVariable
}

// NewClient returns a Client that asks anew about each job.
func NewClient(getenv func(string) string, schedulers ...Scheduler) *Client {
	return &Client{getenv: getenv, Ask: RunIn, schedulers: schedulers}
}

// Getenv returns a variable of the job, or of the user's session.
func (c *Client) Getenv(key string) string { return c.getenv(key) }

// Run runs a command of a batch system within AskLimit, and returns what it prints. A nil env is our own.
func (c *Client) Run(ctx context.Context, env []string, name string, args ...string) (string, error) {
	return c.Ask(ctx, "", env, name, args...)
}

// Lists reports whether the client is of NewLister.
func (c *Client) Lists() bool { return c.lists }

// Scheduler returns the client's scheduler of a kind, or nil.
func (c *Client) Scheduler(kind Kind) Scheduler {
	if i := slices.IndexFunc(c.schedulers, func(s Scheduler) bool { return s.Traits().Kind == kind }); i >= 0 {
		return c.schedulers[i]
	}
	return nil
}

// NewLister returns a Client that reads each of Slurm's queues once. Its answers age, so they are only for display.
func NewLister(getenv func(string) string, schedulers ...Scheduler) *Client {
	c := NewClient(getenv, schedulers...)
	c.lists, c.silent, c.resuming = true, map[string]error{}, map[Kind]map[Identity]string{}
	return c
}

// Query implements Querier.
func (c *Client) Query(ctx context.Context, id Identity) (s Status, err error) {
	server := string(id.Kind) + id.Cluster + id.Server
	if err := c.silent[server]; err != nil {
		return s, err
	}
	if scheduler := c.Scheduler(id.Kind); scheduler != nil {
		s, err = scheduler.Query(ctx, c, id)
	} else {
		err = ErrCannotAsk
	}
	if id.Kind != KindSlurm && errors.Is(err, exec.ErrNotFound) {
		err = fmt.Errorf("%w here: %w", ErrCannotAsk, err)
	}
	if c.lists && err != nil {
		c.silent[server] = err
	}
	return s, err
}

// Cancel ends a job, in the queue or running, unless it has ended.
//
// Expected errors: those of Query and of the batch system's command.
func (c *Client) Cancel(ctx context.Context, id Identity) error {
	if status, err := c.Query(ctx, id); err != nil || status.Ended {
		return err
	}
	return c.Scheduler(id.Kind).Cancel(ctx, c, id)
}

// OtherServerError says that the commands here do not reach the server of a job.
func OtherServerError(id Identity, here string) error {
	return fmt.Errorf("its server is %s, and the one here is %s", id.Server, here)
}

// Resuming implements Querier.
func (c *Client) Resuming(ctx context.Context, kind Kind, ledger string) (jobs []Identity, err error) {
	named, known := c.resuming[kind]
	if scheduler := c.Scheduler(kind); !known && scheduler != nil {
		named, err = scheduler.JobVariables(ctx, c, userName(c.getenv))
	}
	if c.lists && err == nil {
		c.resuming[kind] = named
	}
	for id, name := range named {
		if JobID(name) == ledger {
			jobs = append(jobs, id)
		}
	}
	return jobs, err
}

func userName(getenv func(string) string) string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return getenv("LOGNAME")
}
