package step

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/batch/internal/step/node"
	"github.com/lampause/lampause/batch/internal/step/options"
	"github.com/lampause/lampause/batch/internal/step/registry"
	"github.com/lampause/lampause/job"
)

var errBusy = errors.New("the requested nodes are busy")

// waitNotice is how long a step waits for room before it says so.
const waitNotice = time.Minute

// Request returns what a step needs of the job.
//
// Expected errors: those of layout.NewRequest and of the file of --multi-prog.
func (j *Job) Request(o *options.Options) (layout.Request, error) {
	sized := *o
	if o.MultiProg && o.Tasks == 0 {
		config, err := readMultiProg(o.Program[0])
		if err != nil {
			return layout.Request{}, err
		}
		if config.size() > o.MinNodes*max(o.TasksPerNode, 1) {
			sized.Tasks = config.size()
		}
	}
	request, err := layout.NewRequest(&sized, j.Nodes, j.Site)
	if err == nil && o.ThreadsPerCore > 0 {
		if topology, err := node.Topology(); err == nil { // this node stands for all
			request.SkipThreads(max(len(topology.Parts(job.Core)[0])/o.ThreadsPerCore, 1))
		}
	}
	return request, err
}

// reserver is the job's registry, on this node or another.
type reserver interface {
	Reserve(ctx context.Context, request layout.Request, by registry.Srun, waiting func()) (*registry.Grant, error)
	io.Closer
}

func (j *Job) openRegistry(ctx context.Context) (reserver, error) {
	if j.soleID != "" {
		return soleStep{j}, nil
	}
	host, path := j.registryPlace()
	if host == j.here {
		return registry.Open(path)
	}
	conn, err := j.dial(ctx, host)
	return remoteRegistry{conn, path}, err
}

type remoteRegistry struct {
	*node.Conn
	path string
}

// Reserve implements reserver.
func (r remoteRegistry) Reserve(_ context.Context, request layout.Request, by registry.Srun, waiting func()) (*registry.Grant, error) {
	r.Send(node.Order{Reserve: &node.Reserve{Path: r.path, Request: request, By: by}})
	for {
		if report, err := r.Receive(); err != nil || report.Grant != nil {
			return report.Grant, err
		}
		waiting()
	}
}

// reserve waits until the step has room, unless a signal or --immediate ends the wait.
func (r *runner) reserve(ctx context.Context, steps reserver) (*registry.Grant, error) {
	request, err := r.job.Request(r.options)
	for _, text := range request.Warnings {
		r.warn(text)
	}
	if err != nil {
		return nil, err
	}
	by := registry.Srun{Host: r.job.here, PID: os.Getpid(), Name: filepath.Base(r.options.Program[0])}
	if r.options.OnCommandLine("job-name") {
		by.Name = r.options.Name
	}
	var grant *registry.Grant
	waiting, done := make(chan struct{}, 1), make(chan struct{})
	go func() { // if it is left behind, the process is about to end
		defer close(done)
		grant, err = steps.Reserve(ctx, request, by, func() { waiting <- struct{}{} })
	}()
	var notice, limit <-chan time.Time
	for {
		select {
		case <-done:
			return grant, err
		case <-waiting:
			if r.options.Immediate == time.Second { // srun's value for "at once"
				return nil, errBusy
			}
			notice, limit = after(waitNotice), after(r.options.Immediate)
		case <-notice:
			r.inform("Job %s step creation temporarily disabled, retrying (Requested nodes are busy)", r.job.ID)
		case <-limit:
			return nil, errBusy
		case s := <-r.signals:
			if sig := s.(syscall.Signal); sig < TaskSignalBase {
				return nil, fmt.Errorf("cancelled by signal %d", sig)
			}
		}
	}
}

// after is time.After, where 0 means never.
func after(d time.Duration) <-chan time.Time {
	if d == 0 {
		return nil
	}
	return time.After(d)
}
