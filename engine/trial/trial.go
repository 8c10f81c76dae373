// Package trial restores an image beside the job that it was taken from, to show that this is possible,
// and kills the rebuilt processes before they execute an instruction.
//
//	caller (Run) -> restorer (Main) -> init (Main with "init") -> rebuilt processes
//
// The restorer calls package restart like any other restart. The job is protected by where that happens: in
// a network without a way out, and in a file tree in memory that holds placeholders for the job's files. So
// it reaches no file, lock, socket or server, and what the job does meanwhile cannot make it fail. It does
// not try the rollback of files, the comparison of inputs, or anything that depends on another node.
//
// A pod in the network of its host is tried there, too, with other addresses (hosted.go).
package trial

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/oom"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
)

// Command is the name of the hidden command that calls Main.
const Command = "trial"

// ErrSkipped means that this machine could not carry out the trial, which says nothing about the image.
var ErrSkipped = errors.New("--preflight: the checkpoint was checked, but not rebuilt")

// Request describes a trial.
type Request struct {
	Command []string        // the arguments with which our own executable calls Main
	Image   string          `json:"-"` // the directory of one pod's image
	Own     []string        // as in pause.Config
	Polled  job.PolledLimit `json:"-"` // likewise
	// Pod is set by the supervisor of a pod, to the user and group that its ranks see.
	Pod *sandbox.Owner
	// Hosted is the virtual address of that pod.
	Hosted netip.Addr
}

// order is the standard input of the restorer.
type order struct {
	Request
	Network *network // nil: the image has no socket that needs one
}

// verdict is the standard output of a restorer that got as far as the restore.
type verdict struct {
	Failure string
}

// timeLimit bounds a trial, apart from the reading of its image.
const timeLimit = 2 * time.Minute

// memoryEvery is how often a trial looks whether the job needs its memory.
const memoryEvery = 10 * time.Millisecond

// Run carries out a trial. Nothing of it is left when Run returns.
//
// Expected errors: *pause.Refusal; ErrSkipped, with the reason; those of image.OpenAt; ctx's.
func Run(ctx context.Context, q Request) error {
	img, err := image.OpenAt(q.Image)
	if err != nil {
		return err
	}
	defer func() { _ = img.Close() }() // read only
	if len(img.Manifest().Ranks) == 0 {
		return nil
	}
	v, err := run(ctx, order{Request: q}, img)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil:
		return fmt.Errorf("%w: %w", ErrSkipped, err)
	case v.Failure != "":
		return &pause.Refusal{Obstacles: []string{"the trial restore failed: " + v.Failure}}
	}
	return nil
}

func run(ctx context.Context, o order, img *image.Reader) (v verdict, err error) {
	if len(img.Manifest().Containers) > 0 {
		return v, errors.New("a container needs the real files, which a trial must not touch")
	}
	need := memoryNeeded(img)
	poll := pause.PollMemory(o.Polled)
	free, _, err := poll()
	if err = cmp.Or(err, oom.CheckGroup(os.DirFS("/"))); err != nil {
		return v, err
	}
	if 2*need > free { // the job may still be growing
		return v, fmt.Errorf("that needs %s of free memory, and there is %s; try a smaller case", job.SizeText(2*need), job.SizeText(free))
	}
	if !o.Hosted.IsValid() {
		if o.Network, err = networkFor(img.Manifest()); err != nil {
			return v, err
		}
	}
	input, err := json.Marshal(o)
	if err != nil {
		return v, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeLimit+job.ReadingMax(need))
	defer cancel()
	ctx, giveWay := context.WithCancelCause(ctx)
	defer giveWay(nil)
	go func() {
		for range wait.Ticks(ctx, memoryEvery) {
			if left, _, err := poll(); err == nil && left < need/2 {
				giveWay(errors.New("the job has needed the memory"))
			}
		}
	}()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "/proc/self/exe", o.Command...)
	cmd.Dir, cmd.Env = o.Image, append(os.Environ(), "TMPDIR=/tmp")
	cmd.Stdin, cmd.Stderr, cmd.SysProcAttr, cmd.WaitDelay = bytes.NewReader(input), &stderr, o.attributes(), time.Second
	defer kernel.PassLastPID(cmd)()
	runtime.LockOSThread() // the death signal comes when the parent thread ends
	defer runtime.UnlockOSThread()
	output, err := cmd.Output()
	if cmd.Process == nil {
		return v, fmt.Errorf("its namespaces cannot be created (lam doctor tells more): %w", err)
	}
	if err != nil {
		return v, fmt.Errorf("%w: %s", cmp.Or(context.Cause(ctx), err), bytes.TrimSpace(stderr.Bytes()))
	}
	return v, json.Unmarshal(output, &v)
}

// attributes isolate the restorer. It is pid 1, so all that it has started ends with it.
func (o *order) attributes() *syscall.SysProcAttr {
	a := &syscall.SysProcAttr{Setsid: true, Pdeathsig: unix.SIGKILL, AmbientCaps: []uintptr{unix.CAP_SYS_CHROOT, unix.CAP_NET_ADMIN}}
	if o.Network != nil {
		a.Cloneflags |= unix.CLONE_NEWNET
	}
	return sandbox.Isolate(a, nil)
}

// memoryNeeded estimates what the rebuilt processes and the copies of their programs occupy, in bytes.
func memoryNeeded(img *image.Reader) (sum int64) {
	add := func(p *image.PageReader, err error) {
		if err == nil { // a process that had ended has no pages
			data, _ := p.Pages()
			sum += int64(data) * image.PageSize
		}
	}
	m, programs := img.Manifest(), map[string]bool{}
	for i := range m.Processes {
		p := &m.Processes[i]
		if add(img.Process(p.PID)); !programs[p.Exe.Path] {
			sum, programs[p.Exe.Path] = sum+p.Exe.Size, true
		}
	}
	for i := range m.Objects {
		add(img.Object(i + 1))
	}
	return sum
}
