package bench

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
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// checkpointer is a tool that stores one process and brings it back. Its commands run in a directory
// of their own, in which the images are in imageDir.
type checkpointer struct {
	name    string
	launch  []string                 // stands before the program
	store   func(id string) []string // id is what launch wrote to idFile; without launch, the pid
	goOn    []string                 // further arguments of store, if the program is to run on
	restart []string                 // stays until the program ends
	syncs   bool                     // an image is durable when store ends
}

const (
	imageDir = "../images" // not below the working directory, whose files lampause rolls back
	idFile   = "../id"
)

func lamProc(lam string) checkpointer {
	return checkpointer{
		name: "lampause", syncs: true,
		launch:  []string{lam, "proc", "run", "--pid-file", idFile},
		store:   func(pid string) []string { return []string{lam, "proc", "checkpoint", "--pid", pid, "--out", imageDir} },
		restart: []string{lam, "proc", "restart", imageDir},
	}
}

const criuName = "CRIU"

// rivals are the checkpointers that lampause is compared with. They are looked for in PATH.
func rivals() []checkpointer {
	// DMTCP's coordinator ends with its last program.
	const coordinator = "--new-coordinator --coord-port 0"
	return []checkpointer{{
		name:    criuName,
		store:   func(pid string) []string { return []string{"criu", "dump", "--tree", pid, "--images-dir", imageDir} },
		goOn:    []string{"--leave-running"},
		restart: []string{"criu", "restore", "--images-dir", imageDir},
	}, {
		name:    "DMTCP",
		launch:  strings.Fields("dmtcp_launch " + coordinator + " --no-gzip --port-file " + idFile + " --ckptdir " + imageDir),
		store:   func(port string) []string { return []string{"dmtcp_command", "--coord-port", port, "--bcheckpoint"} },
		restart: []string{"/bin/sh", "-c", "exec dmtcp_restart " + coordinator + " " + imageDir + "/ckpt_*.dmtcp"},
	}}
}

// subject is the program heap under a checkpointer.
type subject struct {
	checkpointer
	dir   string
	top   *exec.Cmd     // the program, or the command that is its parent
	ended chan struct{} // closed when top has ended
}

// begin starts a program in dir and waits until it has its memory. The caller ends it, also after an error.
func (c checkpointer) begin(ctx context.Context, dir string, program ...string) (*subject, error) {
	p := &subject{checkpointer: c, dir: filepath.Join(dir, "work")}
	if err := errors.Join(os.Mkdir(p.dir, 0o700), os.Mkdir(p.images(), 0o700)); err != nil {
		return p, err
	}
	_, err := p.start(ctx, slices.Concat(c.launch, program))
	return p, err
}

func (p *subject) images() string { return filepath.Join(p.dir, imageDir) }
func (p *subject) output() string { return filepath.Join(p.dir, "..", "output") }

func (p *subject) command(ctx context.Context, words []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, words[0], words[1:]...)
	cmd.Dir, cmd.WaitDelay = p.dir, time.Second
	cmd.Env = append(os.Environ(), "PWD="+p.dir)
	return cmd
}

// start runs a command that makes the program run, and returns how long that took by the program's
// first tick. Its output is a file, as not every checkpointer can replace a pipe.
func (p *subject) start(ctx context.Context, words []string) (time.Duration, error) {
	out, err := os.OpenFile(p.output(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return 0, err
	}
	defer out.Close()
	said, err := os.CreateTemp(filepath.Dir(p.dir), "said")
	if err != nil {
		return 0, err
	}
	defer said.Close()
	cmd := p.command(context.WithoutCancel(ctx), words) // end kills it together with its descendants
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = out, said, &syscall.SysProcAttr{Setsid: true}
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	ended := make(chan struct{})
	p.top, p.ended = cmd, ended
	go func() {
		_ = cmd.Wait() // it is killed, or ticksUntil reports its end
		close(ended)
	}()
	all, err := p.ticksUntil(ctx, began)
	if err != nil {
		text, _ := os.ReadFile(said.Name()) // only adds to err
		return 0, fmt.Errorf("%w: %s", err, lastLines(text))
	}
	return all.after(began)[0].at.Sub(began), nil
}

// ticksUntil returns the program's ticks as soon as one is later than t.
func (p *subject) ticksUntil(ctx context.Context, t time.Time) (ticks, error) {
	for {
		text, err := os.ReadFile(p.output())
		if all := parseTicks(string(text)); err != nil || len(all.after(t)) > 0 {
			return all, err
		}
		if wait.Closed(p.ended) {
			return nil, fmt.Errorf("%s: %v", filepath.Base(p.top.Path), p.top.ProcessState)
		}
		if err := pause(ctx, lookEvery); err != nil {
			return nil, err
		}
	}
}

// lookEvery is how often ticks are read. They have their own times, so this affects no figure.
const lookEvery = 50 * time.Millisecond

// stored is what a checkpoint of one process took.
type stored struct{ durable, stall time.Duration }

// id is what the checkpointer's commands call the program.
func (p *subject) id() (string, error) {
	if p.launch == nil {
		return strconv.Itoa(p.top.Process.Pid), nil
	}
	id, err := os.ReadFile(filepath.Join(p.dir, idFile))
	return strings.TrimSpace(string(id)), err
}

// storing returns the command that stores the program.
func (p *subject) storing(ctx context.Context, more ...string) (*exec.Cmd, error) {
	id, err := p.id()
	return p.command(ctx, append(p.store(id), more...)), err
}

// vacate stores the program and ends it.
func (p *subject) vacate(ctx context.Context) error {
	defer p.end()
	cmd, err := p.storing(ctx)
	if err != nil {
		return err
	}
	return execute(cmd)
}

// checkpoint stores the program, which runs on.
func (p *subject) checkpoint(ctx context.Context) (took stored, err error) {
	cmd, err := p.storing(ctx, p.goOn...)
	if err != nil {
		return took, err
	}
	began := time.Now()
	err = p.durably(cmd)
	took.durable = time.Since(began)
	if err != nil {
		return took, err
	}
	all, err := p.ticksUntil(ctx, time.Now())
	took.stall, _ = all.pauses(began)
	return took, err
}

// durably runs the command of storing, and returns when the image is on the disk.
func (p *subject) durably(cmd *exec.Cmd) error {
	if err := execute(cmd); err != nil || p.syncs {
		return err
	}
	return errors.Join(eachFile(p.images(), 0, (*os.File).Sync), syncPath(p.images()))
}

// cpuBelow is the processor time of a process and its descendants, with those that they have reaped.
func cpuBelow(pid int) (sum time.Duration) {
	all, _ := procfs.Tree(pid) // one that has ended is in its parent's sum
	for _, p := range all {
		if t, err := procfs.CPUTime(p); err == nil {
			sum += t
		}
	}
	return sum
}

// end kills the program, and waits until its memory and its pid are free.
func (p *subject) end() {
	if p.top == nil || wait.Closed(p.ended) {
		return
	}
	all, _ := procfs.Tree(p.top.Process.Pid) // if it has just ended, there is nothing to kill
	if len(all) > 1 {
		// Its parents reap it, clean up and end by themselves.
		_ = syscall.Kill(all[len(all)-1], syscall.SIGKILL)
		select {
		case <-p.ended:
			return
		case <-time.After(10 * time.Second):
		}
	}
	_ = p.top.Process.Kill()
	<-p.ended
}
