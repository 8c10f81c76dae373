// Package testjob submits, steers and removes the batch jobs of lam doctor --submit. It runs the commands that
// users type, and keeps the jobs out of the user's list.
package testjob

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/known"
	"github.com/lampause/lampause/cli/selftest"
)

// submitLimit bounds a submit command. An interrupt does not end it, as nobody would know the job to cancel it.
const submitLimit = 2 * time.Minute

// mostRuns ends a protected job that lam doctor can no longer cancel, because the login node has died.
const mostRuns = "--lam-max-runs=3"

// Config is the command line after --submit.
type Config struct {
	Scheduler system.Scheduler
	Options   []string // of its submit command
	Own       []string // of lam
	Dir       string   // the value of --lam-dir, given or preset
	Spares    int      // likewise of --lam-spares; negative if there is none
	Lam       string   // path of lam
	Getenv    func(string) string
}

// Queue implements selftest.Queue.
type Queue struct {
	config  Config
	dialect dialect
}

// NewQueue returns the queue of a command line.
func NewQueue(c Config) *Queue { return &Queue{config: c, dialect: dialectOf(c.Scheduler)} }

// Describe implements selftest.Queue.
func (q *Queue) Describe() selftest.Request {
	c := q.config
	return selftest.Request{
		Submit: c.Scheduler.Traits().Submit, Options: c.Options, Own: c.Own, Directive: q.dialect.directive, Dir: c.Dir, Spares: c.Spares,
		Launcher: q.dialect.launcher,
	}
}

// SubmitPlain implements selftest.Queue.
func (q *Queue) SubmitPlain(ctx context.Context, dir string) (selftest.Job, error) {
	a, err := q.submit(ctx, dir, nil, q.config.Scheduler.Traits().Submit)
	if err != nil {
		return nil, err
	}
	return &plainJob{number: a.Number, identity: a.Identity, getenv: q.config.Getenv}, nil
}

// SubmitProtected implements selftest.Queue.
func (q *Queue) SubmitProtected(ctx context.Context, dir, store string, spares int) (selftest.ProtectedJob, error) {
	index := catalog.Index(filepath.Join(store, "jobs"))
	j := &protectedJob{ledgers: filepath.Join(store, ".lam")}
	j.getenv = func(key string) string {
		if key == catalog.IndexVariable {
			return string(index)
		}
		return q.config.Getenv(key)
	}
	argv := slices.Concat([]string{q.config.Lam, q.config.Scheduler.Traits().Submit}, q.config.Own,
		[]string{"--lam-dir=" + j.ledgers, "--lam-spares=" + strconv.Itoa(spares), "--lam-quiet", mostRuns})
	a, err := q.submit(ctx, dir, []string{index.Variable(), system.JobVariable + "="}, argv...)
	if err != nil {
		return nil, err
	}
	j.number, j.identity = a.Number, a.Identity
	return j, nil
}

// submit submits the script in dir by a command, with more variables.
func (q *Queue) submit(ctx context.Context, dir string, env []string, command ...string) (a system.Accepted, _ error) {
	if ctx.Err() != nil {
		return a, context.Cause(ctx)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), submitLimit)
	defer cancel()
	argv := slices.Concat(command, q.config.Options, strings.Fields(q.dialect.output))
	if !q.dialect.input {
		argv = append(argv, selftest.ScriptFile)
	}
	text, err := os.Open(filepath.Join(dir, selftest.ScriptFile))
	if err != nil {
		return a, err
	}
	defer text.Close()
	var complaints strings.Builder
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.Stdin, cmd.Stderr, cmd.WaitDelay = dir, text, &complaints, time.Second
	cmd.Env = append(cmd.Environ(), env...)
	out, err := cmd.Output()
	if a = q.config.Scheduler.Accepted(ctx, known.NewClient(q.config.Getenv), string(out), ""); a.Number != "" {
		return a, nil
	}
	if err == nil {
		err = errors.New("it has named no job")
	}
	return a, fmt.Errorf("%w: %s", err, strings.Join(strings.Fields(complaints.String()+string(out)), " "))
}
