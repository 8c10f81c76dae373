package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// Tracker records one call of lam in a job. Its failures never fail the job.
type Tracker struct {
	Getenv func(string) string
	Whole  bool     // the program is the job's own script
	Flags  []string // of lam, for such a script
	cfg    carry.Config

	ledger  *ledger.Ledger // once the program runs
	request *script.Request
	missing error // why there is no request
}

// Attach returns cfg with the hooks of the tracker.
func (t *Tracker) Attach(ctx context.Context, cfg carry.Config) carry.Config {
	ctx, t.cfg = context.WithoutCancel(ctx), cfg
	run, inSlurm := cfg.System.(*slurm.Job)
	if inSlurm {
		cfg.Successor = func(ctx context.Context) (string, error) { return t.successor(ctx, run.ID()) }
	}
	cfg.JobList = IndexOf(t.Getenv)
	cfg.Observe = func(step *ledger.Step, end *carry.End) {
		if step == nil {
			return
		}
		if end != nil && !errors.Is(end.Err, system.ErrSaved) && !cfg.Quiet {
			items, _ := aside.ListAll(step.Record.AsideStores()) // lam aside reports a store that cannot be read
			if len(items) > 0 {
				cfg.Say(aside.Summary(items))
			}
		}
		if step.Ledger.Job.ID == "" {
			return
		}
		if end == nil {
			t.ledger = step.Ledger
			t.missing = t.keepRequest(ctx)
		}
		t.observe(step, end)
	}
	return cfg
}

// record changes the entry of a running job.
func (t *Tracker) record(j system.Job, dir, name string, change func(*entry)) {
	_ = IndexOf(t.Getenv).update(j.Own(), j.Identity, func(e *entry) { //nolint:errcheck // nodes may not write to the home directory
		if e.Run != j.Run {
			if e.Run == "" && j.First || !j.Is(e.Identity, e.Run) || e.Ledger != dir { // numbers repeat
				*e = entry{}
			}
			e.Runs++
		}
		if e.Name = cmp.Or(e.Name, t.Getenv("SLURM_JOB_NAME")); j.Identity.Kind != system.KindSlurm {
			ofLSF, _, _ := strings.Cut(t.Getenv("LSB_JOBNAME"), ";") // it may be the text of the script
			e.Name = cmp.Or(t.Getenv("PBS_JOBNAME"), ofLSF, t.Getenv("JOB_NAME"), e.Name)
		}
		e.Name, e.Cancelled = cmp.Or(e.Name, name), false
		e.Ledger, e.Run, e.Whole, e.ExitCode, e.Note, e.Unprotected = dir, j.Run, t.Whole, nil, "", ""
		e.Identity = j.Identity
		change(e)
	})
}

func (t *Tracker) observe(step *ledger.Step, end *carry.End) {
	r := &step.Record
	figures := figuresOf(r)
	finished := end != nil && t.ledger != nil && (r.Status != nil || gone(step.RecordFile()))
	journals := slices.DeleteFunc(append(slices.Clone(r.Left), r.Files), func(c journal.Config) bool { return len(c.Dirs) == 0 })
	name := filepath.Base(t.cfg.Program.Argv[0])
	if t.request != nil {
		name = t.request.Name()
	}
	displaced, stored, ended := step.Ledger.Displaced, len(r.Runs) > 0 && !step.Forgotten, r.Status != nil
	stores := r.AsideStores()
	t.record(step.Ledger.Job, step.Ledger.Dir, name, func(e *entry) {
		e.Aside = existing(append(e.Aside, stores...))
		if displaced != "" && end == nil {
			IndexOf(t.Getenv).archive(entry{Job: step.Ledger.Job.ID, Ledger: displaced, Time: time.Now()})
		}
		e.noteStep(step.Name, stored, ended)
		if e.Journals = journals; t.Whole {
			e.Figures = figures
		} else if finished {
			e.Figures.add(figures)
		}
		switch {
		case end == nil || errors.Is(end.Err, system.ErrSaved):
		case end.Err == nil:
			e.ExitCode, e.Cancelled = exitCode(end.Status), end.Cancelled
		default:
			code := apierror.ExitCode(end.Err)
			if errors.As(end.Err, &ledger.Refusal{}) {
				code = job.ExitConflict
			}
			e.ExitCode, e.Note, e.Cancelled = &code, end.Err.Error(), end.Cancelled
		}
	})
}

// Unprotected records why the job runs without checkpoints, which would be below dir.
func Unprotected(ctx context.Context, getenv func(string) string, s system.System, dir string, why error) {
	if j, err := s.Job(ctx); err == nil && j.ID != "" && filepath.IsAbs(dir) {
		t := Tracker{Getenv: getenv}
		t.record(j, filepath.Join(dir, j.ID), "", func(e *entry) { e.Unprotected = why.Error() })
	}
}

// keepRequest stores how the job was submitted, unless an earlier run or call has done so.
func (t *Tracker) keepRequest(ctx context.Context) error {
	path, kept := filepath.Join(t.ledger.Dir, requestName), request{}
	if format.Load(path, &kept) == nil && kept.Job == t.ledger.Job.Own() && kept.Request != nil {
		t.request = kept.Request
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	r, err := t.readRequest(ctx)
	if err != nil {
		return err
	}
	if t.request = r; t.Whole {
		r.Plain, r.Flags = false, t.Flags
	}
	return format.Save(path, request{t.ledger.Job.Own(), r})
}

// readRequest finds out how the job was submitted.
func (t *Tracker) readRequest(ctx context.Context) (*script.Request, error) {
	caller := cmp.Or(t.cfg.Caller, os.Getpid())
	switch s := t.cfg.System.(type) {
	case system.Run:
		return script.RequestIn(ctx, s, caller)
	case *slurm.Job:
		r, err := script.RequestOf(caller, func() (string, error) { return s.Control(ctx, "show", "job", s.ID()) })
		if err == nil && t.Whole {
			fixed := []string{"--chdir=" + t.cfg.Program.Dir}
			if !t.cfg.Cluster { // its processes stay together
				fixed = append(fixed, "--nodes=1")
			}
			r.Options = append(r.Options, slices.DeleteFunc(fixed, func(o string) bool { return slices.Contains(r.Options, o) })...)
		}
		return r, err
	}
	return nil, errors.New("lam cannot submit to this batch system")
}

// successor submits the job that resumes the one of an id after its end. Concurrent calls of a script share it.
func (t *Tracker) successor(ctx context.Context, after string) (id string, _ error) {
	if t.request == nil {
		return "", cmp.Or(t.missing, errors.New("the program has not run in this job"))
	}
	l, err := ledger.Read(t.ledger.Dir)
	if err != nil {
		return "", err
	}
	if heir := l.Calls.Heir; heir != "" && heir != t.ledger.Job.Own() {
		return shortID(heir), nil
	}
	var said strings.Builder
	err = resubmit(ctx, t.Getenv, &l, *t.request, &script.Submission{
		Command: script.Command{Options: []string{"--dependency=afterany:" + after}},
		Stdout:  io.Discard, Stderr: &said, Warn: func(string) {}, Accepted: func(a system.Accepted) { id = a.Number },
	})
	if errors.Is(err, ledger.ErrTakenOver) {
		return t.successor(ctx, after)
	}
	if err != nil && id == "" {
		return "", fmt.Errorf("sbatch: %w: %s", err, strings.TrimSpace(said.String()))
	}
	return id, nil
}
