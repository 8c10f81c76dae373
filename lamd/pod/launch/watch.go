package launch

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/readers"
)

// Watch calls tell for every rank that has ended, once no process reads its output
// any more, until ctx or the pod ends. Several goroutines may call tell at a time.
//
// Expected errors: ctx.Err(); ErrGone when pod-init has ended without Kill.
func (p *Processes) Watch(ctx context.Context, tell func(job.Exit)) error {
	if err := p.Launched(ctx); err != nil { // earlier, a rank may not be known yet
		return err
	}
	if _, err := p.client(); err != nil {
		return nil //nolint:nilerr // Launch has said why
	}
	var waits sync.WaitGroup
	defer waits.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case e, ok := <-p.exits:
			if !ok {
				p.mu.Lock()
				defer p.mu.Unlock()
				if p.ending {
					return nil
				}
				return ErrGone
			}
			exit := p.ended(e)
			if exit == nil {
				continue
			}
			left, err := p.Strays()
			if exit.Signal != 0 || err == nil && len(left) == 0 {
				tell(*exit)
				continue
			}
			waits.Go(func() {
				if p.awaitReaders(ctx, *exit); ctx.Err() == nil {
					tell(*exit)
				}
			})
		}
	}
}

// ended records the end of a process of the pod if it is a rank, and returns its exit.
func (p *Processes) ended(e sandbox.Exit) *job.Exit {
	p.starting.Lock()
	defer p.starting.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, r := range p.ranks {
		if !r.runs() || r.proc.Inner != e.PID {
			continue
		}
		exit := job.Exit{Rank: id}
		if e.Status.Signaled() {
			exit.Signal, exit.Core = int(e.Status.Signal()), e.Status.CoreDump()
		} else {
			exit.Code = e.Status.ExitStatus()
		}
		r.exit = &exit
		_ = r.proc.Pidfd.Close() // the process is gone
		p.cfg.Log.Info().Int("rank", int(id)).Int("code", exit.Code).Int("signal", exit.Signal).Msg("rank ended")
		return &exit
	}
	return nil // an orphan that pod-init adopted
}

// Strays lists the processes of the pod that were left behind by their parents,
// such as daemons that ranks started: children of pod-init that are neither ranks
// nor seeds (package migrate).
//
// Expected errors: those of /proc.
func (p *Processes) Strays() ([]int, error) {
	kids, err := procfs.Children(p.InitPID())
	if err != nil {
		return nil, fmt.Errorf("children of pod-init: %w", err)
	}
	ranks := slices.Collect(maps.Values(p.Running()))
	return slices.DeleteFunc(kids, func(kid int) bool {
		exe, err := os.Readlink("/proc/" + strconv.Itoa(kid) + "/exe")
		return err != nil || strings.HasPrefix(exe, "/memfd:lam-seed") || slices.Contains(ranks, kid)
	}), nil
}

// failedFor bounds the wait for the readers of a rank that failed: the other ranks
// may need a recovery.
const failedFor = 5 * time.Second

// awaitReaders waits for processes that an ended rank left behind and that still
// read what it wrote, as `exec > >(tee log)` does in a script: what they write is
// its output.
func (p *Processes) awaitReaders(ctx context.Context, exit job.Exit) {
	var waited time.Duration
	w := readers.Wait{
		Below: func() (all []int, err error) {
			list, err := p.Strays()
			for _, pid := range list {
				if tree, err := procfs.Tree(pid); err == nil { // else it ended meanwhile
					all = append(all, tree...)
				}
			}
			return all, err
		},
		Input: p.input(),
		Sleep: func(d time.Duration) bool {
			for wait.Sleep(ctx, d) {
				if !p.Holds.Any() {
					waited += d
					return exit.Code == 0 || waited < failedFor
				}
			}
			return false
		},
		Taken: true,
		Say:   func(text string) { p.cfg.Log.Info().Int("rank", int(exit.Rank)).Msg(text) },
	}
	if err := readers.Await(w); err != nil {
		p.cfg.Log.Warn().Err(err).Int("rank", int(exit.Rank)).Msg("readers of its output are not waited for")
	}
}

// input returns the name, as in /proc/PID/fd, of the pipe that carries the job's input; "" when the
// rank that reads it is in another pod.
func (p *Processes) input() string {
	for _, r := range p.cfg.Local {
		if in := p.cfg.Given(r)["stdin"]; in != nil {
			name, _ := os.Readlink("/proc/self/fd/" + strconv.Itoa(pid1.FD(in))) // closed: the pod ends
			return name
		}
	}
	return ""
}
