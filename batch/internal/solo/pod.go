package solo

import (
	"cmp"
	"errors"
	"fmt"
	"os"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/checkpoint"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/socket"
)

// NewPod returns a pod of process pid and what belongs to it.
func NewPod(sys *kernel.Sys, pid int, files string, extra Outsiders, own ...string) (*pause.Pod, error) {
	return newPodWith(sys, pid, files, extra, nil, own...)
}

// newPodWith is NewPod for a rollback that also restores files.
func newPodWith(sys *kernel.Sys, pid int, files string, extra Outsiders, way *procFiles, own ...string) (*pause.Pod, error) {
	dirs, err := temporary(pid)
	if err != nil {
		return nil, err
	}
	if extra.unattended {
		dirs = append(dirs, localParents(extra.root, own)...)
	}
	started, _ := procfs.Started(pid) // setRanks reports a process that cannot be inspected
	cfg := pause.Config{
		Job: theJob, Node: "local", Incarnation: 1, Sys: sys, Files: job.FilePolicy(files), Log: logTo(), Stdio: true, Root: cmp.Or(extra.root, "/"), Temporary: append(dirs, own...), Own: own,
		Durable: extra.durable, Scratch: extra.scratch, Streams: socket.NewTree(sys, logTo()), Backing: pause.BackingDisk, ReuseInputs: true, Started: started,
		Polled: extra.polled, Identities: extra.identities, PIDs: extra.pids,
	}
	if extra.unattended {
		cfg.Streams = cfg.Streams.Resetting()
	}
	if b := extra.buffer; b != nil {
		cfg.Backing, cfg.Alone, cfg.Lingered, cfg.ImagesInMemory = b.backing, true, b.noteStood, b.imagesInMemory
	}
	if way != nil {
		cfg.Guard, cfg.Undone, cfg.Undo = way.Guard, way.Undone, way.rollBack
	}
	if !extra.unattended {
		around, _, _ := coveredAround(pid) // filesOf reports the error
		extra.journal, cfg.Identities = around.Files, around.Table.load
	}
	p := checkpoint.NewPod(cfg, extra.journal, extra.unattended)
	if _, err := setRanks(p, pid, extra); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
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
