package restores

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/restart"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/anonmem"
	"github.com/lampause/lampause/process/socket"
	"github.com/lampause/lampause/test/progtest"
)

const (
	initWord = "serve-as-init"
	firstPID = 2000
	patience = time.Minute
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == initWord {
		if err := sandbox.Serve(context.Background()); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	if os.Getenv("RAPID_CHECKS") == "" && os.Getenv("LAM_TEST_LONG") == "" {
		_ = flag.Set("rapid.checks", "10") // a valid number
	}
	os.Exit(m.Run())
}

// tester is what testing.T and rapid.T have in common.
type tester interface {
	Helper()
	Context() context.Context
	Cleanup(func())
	Logf(format string, args ...any)
	Fatalf(format string, args ...any)
}

func must(t tester, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}

// build compiles the puppet, and skips the test where it cannot run.
func build(t *testing.T, flags ...string) string {
	t.Helper()
	needNamespaces(t)
	return progtest.Build(t, "testdata/puppet.c", flags...)
}

func needNamespaces(t *testing.T) {
	t.Helper()
	n, err := launch(t.Context())
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.ENOSPC) {
		t.Skipf("no user namespaces here: %v", err)
	}
	must(t, err)
	must(t, n.Close())
}

func launch(ctx context.Context) (*sandbox.Sandbox, error) {
	owner := &sandbox.Owner{UID: cmp.Or(os.Geteuid(), 1000), GID: os.Getegid()} // also root's programs have no privilege
	return sandbox.Launch(ctx, sandbox.Config{Cmd: sandbox.Command(ctx, "/proc/self/exe", initWord), Owner: owner})
}

// puppet is testdata/puppet.c in namespaces of its own, with the engine that a pod has.
type puppet struct {
	t       tester
	backing pause.Backing
	stdio   [3]*os.File
	send    *os.File
	replies *os.File
	lines   *bufio.Reader

	pid       int
	box       *sandbox.Sandbox
	pod       *pause.Pod
	images    *image.JobDir
	epoch     job.Epoch
	written   *job.Written
	rollbacks uint64
	edit      func(*image.Manifest) // before a restart; may be nil
	tune      func(*pause.Config)   // for the engine after a restart; may be nil
	held      bool                  // checkpoints keep the processes frozen until the image is written
	load      bool                  // rollbacks restore anonymous memory first
	captured  *pause.Report         // of the last checkpoint

	spare   *sandbox.Sandbox // with standby, which follows the checkpoints; nil without
	standby *restart.Standby
}

func start(t tester, program string, backing pause.Backing, session bool) *puppet {
	t.Helper()
	p := startSpec(t, backing, pid1.Spec{Path: program, Argv: []string{"puppet"}, Session: session})
	p.do(0, "ids") // it has started
	return p
}

// startSpec starts any program that takes commands as the puppet does, in a new directory.
func startSpec(t tester, backing pause.Backing, spec pid1.Spec) *puppet {
	t.Helper()
	p := &puppet{t: t, backing: backing}
	dir, err := os.MkdirTemp("", "restores")
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	p.images, err = image.OpenJob(dir, 1)
	must(t, err)
	p.stdio[0], p.send, err = os.Pipe()
	must(t, err)
	p.replies, p.stdio[1], err = os.Pipe()
	must(t, err)
	p.stdio[2], p.lines = p.stdio[1], bufio.NewReader(p.replies)
	must(t, errors.Join(unix.SetNonblock(pid1.FD(p.stdio[0]), false), unix.SetNonblock(pid1.FD(p.stdio[1]), false)))
	p.box, err = launch(t.Context())
	must(t, err)
	t.Cleanup(func() {
		if p.spare != nil {
			must(t, errors.Join(p.standby.Close(), p.spare.Close()))
		}
		must(t, errors.Join(p.pod.Close(), p.box.Close(), p.images.Close(), p.stdio[0].Close(), p.stdio[1].Close(), p.send.Close(), p.replies.Close()))
	})
	spec.PID, spec.Dir, spec.Umask = firstPID, dir, -1
	first, err := p.box.Start(t.Context(), spec, p.stdio[:]...)
	p.attach(first.Outer)
	must(t, err)
	must(t, first.Pidfd.Close())
	return p
}

func (p *puppet) attach(pid int) {
	cfg := pause.Config{Job: 1, Node: "n", Incarnation: 1, Stdio: true, Files: job.FilesSave, Backing: p.backing, Fatal: true}
	if p.tune != nil {
		p.tune(&cfg)
	}
	p.pod, p.pid = pause.New(cfg), pid
	p.pod.SetRanks([]pause.Rank{{PID: pid}}, nil)
}

// do has a process carry out a command, and returns the reply.
func (p *puppet) do(process int, verb string, args ...int) string {
	p.t.Helper()
	line := fmt.Sprint(process, " ", verb, " ", strings.Trim(fmt.Sprint(args), "[]"))
	_, err := fmt.Fprintln(p.send, line)
	must(p.t, errors.Join(err, p.replies.SetReadDeadline(time.Now().Add(patience))))
	reply, err := p.lines.ReadString('\n')
	if err != nil {
		p.t.Fatalf("%s: %v", line, err)
	}
	return strings.TrimSpace(reply)
}

// capture freezes the processes for a new epoch, and captures them.
func (p *puppet) capture(freeze func(context.Context, job.Epoch) (*pause.Report, error)) (r *pause.Report) {
	p.t.Helper()
	p.epoch++
	for _, step := range []func(context.Context, job.Epoch) (*pause.Report, error){freeze, p.pod.CaptureSend, p.pod.CaptureRecv} {
		var err error
		r, err = step(p.t.Context(), p.epoch)
		must(p.t, err)
	}
	return r
}

// checkpoint commits an epoch.
func (p *puppet) checkpoint() {
	p.t.Helper()
	p.t.Logf("checkpoint")
	ctx, freeze := p.t.Context(), p.pod.Freeze
	if p.held {
		freeze = p.pod.FreezeHeld
	}
	p.captured = p.capture(freeze)
	var err error
	if !p.captured.Held {
		_, err = p.pod.Resume(ctx, p.epoch, nil)
		must(p.t, err)
	}
	p.written, err = p.pod.Write(ctx, p.epoch, p.images, image.Options{}, pause.Extra{})
	must(p.t, err)
	if p.captured.Held {
		_, err = p.pod.Resume(ctx, p.epoch, nil)
		must(p.t, err)
	}
	must(p.t, p.pod.Commit(ctx, p.epoch))
	if p.spare != nil {
		must(p.t, p.standby.Follow(ctx, p.image(), 1<<40))
	}
}

func (p *puppet) image() *image.Reader {
	p.t.Helper()
	r, err := p.images.Open(p.epoch, 0)
	must(p.t, err)
	return r
}

// keepStandby makes the next restart the takeover by a standby.
func (p *puppet) keepStandby() {
	p.t.Helper()
	if p.spare == nil {
		spare, err := launch(p.t.Context())
		must(p.t, err)
		p.spare, p.standby = spare, &restart.Standby{Init: spare}
	}
}

// transfer brings the standby to an outline. meanwhile is called before the pages are read.
func (p *puppet) transfer(o *anonmem.Outline, meanwhile func()) {
	p.t.Helper()
	ctx, warm := p.t.Context(), p.standby.Resident() > 0
	pages, err := p.standby.Advance(ctx, o)
	must(p.t, err)
	meanwhile()
	var wire bytes.Buffer
	must(p.t, p.pod.SendPages(ctx, &wire, anonmem.Want{Version: o.Version, Pages: pages, Warm: warm}))
	must(p.t, p.standby.Receive(ctx, &wire))
}

// sendAhead brings the standby forward from the running puppet, as a round of a move does.
func (p *puppet) sendAhead(meanwhile func()) {
	p.t.Helper()
	base, _, _ := p.standby.Version()
	o, err := p.pod.Survey(p.t.Context(), base)
	must(p.t, err)
	p.transfer(o, meanwhile)
}

// takeOver ends a move, and returns the outline of its pause. The engine needs Config.Lingered.
func (p *puppet) takeOver() *anonmem.Outline {
	p.t.Helper()
	ctx := p.t.Context()
	p.capture(p.pod.FreezeStill)
	_, err := p.pod.Resume(ctx, p.epoch, nil)
	must(p.t, err)
	base, _, _ := p.standby.Version()
	o, err := p.pod.Outline(p.epoch, base)
	must(p.t, err)
	p.transfer(o, func() {})
	_, err = p.pod.WriteStill(ctx, p.epoch, p.images, image.Options{}, pause.Extra{})
	must(p.t, err)
	p.restart()
	p.pod.Disown()
	return o
}

// rollBack returns to the last checkpoint in place, or returns a refusal. Then only restart may follow.
func (p *puppet) rollBack() error {
	p.t.Helper()
	p.t.Logf("rollback")
	ctx := p.t.Context()
	_, err := p.pod.Stop(ctx)
	must(p.t, err)
	if p.load {
		must(p.t, p.pod.Load(ctx, p.epoch, func(string) bool { return false }))
	}
	p.rollbacks++
	_, err = p.pod.Rollback(ctx, p.epoch, p.rollbacks)
	if _, refused := errors.AsType[*pause.Refusal](err); refused {
		return err
	}
	must(p.t, err)
	_, err = p.pod.Release(ctx)
	must(p.t, err)
	return nil
}

// restart kills the processes, and rebuilds them from the last checkpoint.
func (p *puppet) restart() {
	p.t.Helper()
	p.t.Logf("restart; with a standby: %v", p.spare != nil)
	ctx := p.t.Context()
	must(p.t, errors.Join(p.pod.Close(), p.box.Close()))
	built := &restart.Pod{Standby: p.standby}
	defer func() { must(p.t, built.Close()) }()
	var err error
	if p.box, p.spare = p.spare, nil; p.box == nil {
		p.box, err = launch(ctx)
		must(p.t, err)
	}
	r := p.image()
	if p.edit != nil {
		p.edit(r.Manifest())
	}
	must(p.t, built.Connect(ctx, socket.NewTree(kernel.New(nil), migrate.Config{}.Log), r.Manifest(), 0))
	must(p.t, built.Build(ctx, p.box, r, migrate.Config{Sources: p, Files: job.FilesSave, Hollow: p.standby != nil}))
	if p.standby != nil {
		must(p.t, p.standby.Close())
		p.standby = nil
	}
	for _, n := range built.Notes() {
		if n.Kind != job.NoteInfo {
			p.t.Fatalf("restart: %s", n.Text)
		}
	}
	p.attach(built.Processes.PIDs()[firstPID])
	must(p.t, p.pod.Adopt(ctx, r, built.Sockets.Record()))
	must(p.t, built.Release(ctx, false))
}

// Descriptor implements migrate.Sources.
func (p *puppet) Descriptor(_ context.Context, _ int, d *image.Description) (int, error) {
	if d.External == "stdin" {
		return pid1.FD(p.stdio[0]), nil
	}
	return pid1.FD(p.stdio[1]), nil
}
