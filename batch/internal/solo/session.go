package solo

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine"
	"github.com/lampause/lampause/engine/callbacks"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/socket"
)

// configure returns what the sessions of `lam proc` and of batch jobs have in common, for process pid and what belongs
// to it. own is as in pause.Config, and given are files that come from outside. found gets a callback that has failed.
func configure(sys *kernel.Sys, pid int, files job.FilePolicy, own []string, given []pause.External, patience time.Duration, found func([]job.Note)) (engine.Config, error) {
	dirs, err := temporary(pid)
	if err == nil {
		err = checkAccess(pid)
	}
	started, _ := procfs.Started(pid) // checkAccess reports a process that cannot be inspected
	return engine.Config{
		Pod: pause.Config{
			Job: theJob, Node: "local", Incarnation: 1, Sys: sys, Files: files, Log: logTo(), Stdio: true, Root: "/", Temporary: append(dirs, own...), Own: own,
			Streams: socket.NewTree(sys, logTo()), Backing: pause.BackingDisk, ReuseInputs: true, Started: started,
		},
		Ranks: func() ([]pause.Rank, []pause.External, error) {
			return []pause.Rank{{Rank: 0, PID: pid}}, given, checkAccess(pid)
		},
		Callbacks: callbacks.New(callbacks.Config{
			Processes: func() (map[int]string, error) { return nameProcesses(pid) }, Patience: patience, Log: logTo(),
			Failed: func(text string) { found(job.Notes(job.NoteCallback, text)) },
		}),
	}, err
}

// nameProcesses names process pid and those that belong to it, for messages.
func nameProcesses(pid int) (map[int]string, error) {
	names := map[int]string{}
	pids, err := trees(pid)
	for _, p := range pids {
		names[p] = fmt.Sprint("process ", p)
	}
	return names, err
}

// warn prints a warning of something that runs beside the program.
func warn(text string) { _, _ = fmt.Fprintln(os.Stderr, "lam:", text) }

// runBeside runs watch until stop is called.
func runBeside(watch func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { watch(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// NewSession returns the session of a process whose files have no journal.
func NewSession(sys *kernel.Sys, pid int, files job.FilePolicy, extra Outsiders) (*engine.Session, error) {
	return (&procFiles{Detached: &undo.Detached{}, policy: files}).newSession(sys, pid, extra, nil, 0)
}

// newSession returns the session of one command of `lam proc`.
func (f *procFiles) newSession(sys *kernel.Sys, pid int, extra Outsiders, own []string, patience time.Duration) (*engine.Session, error) {
	given, unknown := extra.of(pid)
	cfg, err := configure(sys, pid, f.policy, own, given, patience, func(found []job.Note) {
		if err := f.program.Log.add(found); err != nil {
			warn("the exit status will not show that a callback has failed: " + err.Error())
		}
	})
	if err = cmp.Or(err, unknown); err != nil {
		return nil, err
	}
	cfg.Pod.Guard, cfg.Pod.Undone, cfg.Pod.Undo = f.Guard, f.Undone, f.rollBack
	cfg.Pod.Identities, cfg.Pod.Times = f.program.Table.loadFiles, f.program.Table.loadTimes
	cfg.Init, cfg.Files, cfg.Journal, cfg.Identities = func() int { return f.init }, f.Files, f, f.restoreIdentities
	cfg.Handlers.Init = f.asker
	return engine.New(cfg), nil
}

// signalAll sends sig to processes; those that ended are skipped.
func signalAll(pids []int, sig unix.Signal) error {
	for _, pid := range pids {
		if err := unix.Kill(pid, sig); err != nil && err != unix.ESRCH { //nolint:errorlint // an errno
			return fmt.Errorf("signal %d: %w", pid, err)
		}
	}
	return nil
}

// logTo returns the log of a command: errors, for people, on stderr.
func logTo() zerolog.Logger {
	return zerolog.New(zerolog.ConsoleWriter{Out: os.Stderr}).Level(zerolog.ErrorLevel)
}
