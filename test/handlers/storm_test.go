package handlers

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/handlers"
	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/mpi/rankenv"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
)

const initWord = "serve-as-init"

func TestMain(m *testing.M) {
	if len(os.Args) < 3 || os.Args[1] != initWord {
		os.Exit(m.Run())
	}
	serve := sandbox.Serve
	if os.Args[2] == "redirect" {
		serve = serveRedirected
	}
	if err := serve(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// serveRedirected is an init that redirects one loopback address to another, which a sandbox never does.
func serveRedirected(ctx context.Context) error {
	const socket = 3
	w := handlers.New()
	w.Redirect = func(at netip.AddrPort, _ bool) netip.AddrPort { return netip.AddrPortFrom(actual, at.Port()) }
	setUp := func() (time.Duration, error) {
		return 0, errors.Join(kernel.CloseOnExecFrom(socket), unix.Mount("proc", "/proc", "proc", 0, ""))
	}
	return pid1.Serve(ctx, socket, setUp, w.Hooks())
}

// onBackends runs a test with each backend. Notifications work differently where signals can interrupt them.
func onBackends(t *testing.T, test func(t *testing.T)) {
	for name, without := range map[string]string{"notify": "", "interruptible": "rhel9", "ptrace": "rhel8"} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(kernel.WithoutEnv, without)
			test(t)
		})
	}
}

// The address that storm.c names, and the one that it gets.
var named, actual = netip.MustParseAddr("127.9.2.7"), netip.MustParseAddr("127.0.2.7")

// TestHandlersUnderSignals: every call has its plain result, and its effect once, whether or not signals restart calls.
func TestHandlersUnderSignals(t *testing.T) {
	if os.Geteuid() == 0 {
		repeatAsUser(t)
		return
	}
	prog := progtest.Build(t, "testdata/storm.c")
	// Each mark shows that the handler has acted. Without those for owners and ids, a second group would be 65534.
	for handler, mark := range map[string]string{
		"files": "# descriptor 920", "identities": "# inode 7", "owners": "", "ids": "", "exec": "# the parent has verbs",
		"redirect": "# 127.0.2.7, descriptor 6", "network": "# 127.9.2.7, descriptor 916",
	} {
		t.Run(handler, func(t *testing.T) {
			prog := prog
			if handler == "identities" { // the rules for owners leave a static program out
				prog = progtest.Build(t, "testdata/storm.c", "-static")
			}
			plain := exec.CommandContext(t.Context(), prog, handler, "interrupt", "tcp")
			plain.Dir = makeDir(t)
			out, err := plain.Output()
			formattest.Must(t, err)
			want := strings.Split(string(out), "\n")
			for i, line := range want {
				if strings.HasPrefix(line, "#") {
					want[i] = mark
				}
			}
			onBackends(t, func(t *testing.T) {
				dir := makeDir(t)
				pod := startPod(t, handler, dir)
				for _, action := range []string{"restart", "interrupt"} {
					got := strings.Split(runIn(t, pod, dir, prog, handler, action, "verbs"), "\n")
					for i := range min(len(got), len(want)) { // both end with an empty line
						if got[i] != want[i] {
							t.Fatalf("%s, line %d: got %q, want %q", action, i+1, got[i], want[i])
						}
					}
				}
			})
		})
	}
}

// repeatAsUser runs the test as a user with a second group. Root's pods have no user namespace.
func repeatAsUser(t *testing.T) {
	const user, group = 4367, 4368
	dir, err := os.MkdirTemp("/tmp", "handlers")
	formattest.Must(t, err)
	defer os.RemoveAll(dir)
	exe, err := os.Executable()
	formattest.Must(t, err, exec.CommandContext(t.Context(), "cp", "-r", exe, "testdata", dir).Run(), os.Chown(dir, user, user))
	cmd := exec.CommandContext(t.Context(), filepath.Join(dir, filepath.Base(exe)), "-test.run=^"+t.Name()+"$")
	cmd.Dir, cmd.Env = dir, []string{"PATH=/usr/bin:/bin", "HOME=" + dir, "TMPDIR=" + dir}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user, Gid: user, Groups: []uint32{group}}}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// makeDir returns a directory with a file that is too large for the journal to copy.
func makeDir(t *testing.T) string {
	dir := t.TempDir()
	groups, err := os.Getgroups()
	formattest.Must(t, err, os.WriteFile(dir+"/large", make([]byte, 16<<20), 0o600), os.Chown(dir+"/large", -1, slices.Max(append(groups, -1))))
	return dir
}

func startPod(t *testing.T, handler, dir string) *sandbox.Sandbox {
	exe, err := os.Executable()
	formattest.Must(t, err)
	cfg := sandbox.Config{Cmd: sandbox.Command(t.Context(), exe, initWord, handler)}
	if handler == "network" {
		calls, err := netcall.NewServer()
		formattest.Must(t, err)
		cfg.Host = &sandbox.Host{Name: "pod", Network: &netcall.Pod{Self: named, Table: netnames.NewTable(job.PodAddress{IP: named}, []job.PodAddress{{IP: named}}, nil)}}
		cfg.Calls = calls.File
		go calls.Serve(t.Context(), func(c *netcall.Call) { go supervise(c) }) //nolint:errcheck // until the test ends
	}
	pod, err := sandbox.Launch(t.Context(), cfg)
	formattest.Must(t, err)
	t.Cleanup(func() { formattest.Must(t, pod.Close()) })
	for _, o := range []witness.Order{{Op: witness.Open, Dirs: []string{dir}, Key: "test"}, {Op: witness.Begin, Epoch: 1}} {
		_, err := pod.Files(t.Context(), o)
		formattest.Must(t, err)
	}
	if handler == "identities" {
		showInode(t, pod, dir+"/large", 7)
	}
	return pod
}

// showInode gives a file another number, in a pod that has its first filter and a process.
func showInode(t *testing.T, pod *sandbox.Sandbox, file string, number uint64) {
	var st unix.Stat_t
	p, err := pod.Start(t.Context(), pid1.Spec{Umask: -1, Path: "/bin/sleep", Argv: []string{"sleep", "600"}, Dir: "/"}, os.Stdin, os.Stderr, os.Stderr)
	formattest.Must(t, err, unix.Stat(file, &st))
	defer p.Pidfd.Close()
	tracer := ptrace.NewTracer(nil)
	frozen, err := tracer.Freeze(t.Context(), p.Outer)
	formattest.Must(t, err)
	var change fileid.Change
	change.Was.ID, change.Now.ID = fileid.ID{Dev: st.Dev, Ino: number}, fileid.ID{Dev: st.Dev, Ino: st.Ino}
	steer := handlers.Client{Init: pod}
	_, _, err = steer.Show(t.Context(), handlers.Tables{Files: (*fileid.Table)(nil).After(&fileid.Restore{Files: []fileid.Change{change}})})
	formattest.Must(t, err, frozen.Prepare(t.Context()))
	// Any plan of filters includes the new rules.
	driver := undo.Driver{Witness: pod.Files}
	driver.Files.Dirs = []string{filepath.Dir(file)}
	err = driver.StopWrites(t.Context(), undo.Frozen{Init: pod.PID(), Handlers: steer, Processes: []*ptrace.Frozen{frozen}}, []witness.Writer{{Path: file}})
	formattest.Must(t, err, frozen.Thaw(t.Context()), tracer.Close())
}

// runIn returns what a program prints.
func runIn(t *testing.T, pod *sandbox.Sandbox, dir string, argv ...string) string {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	out, err := os.Create(t.TempDir() + "/out")
	formattest.Must(t, err)
	defer out.Close()
	p, err := pod.Start(ctx, pid1.Spec{Umask: -1, Path: argv[0], Argv: argv, Env: rankenv.Make(nil, rankenv.Target{}), Dir: dir}, out, out, out)
	formattest.Must(t, err)
	defer p.Pidfd.Close()
	if status, err := pod.Wait(ctx, p.Inner); err != nil || status != 0 {
		t.Errorf("%v ended with %#x (%v)", argv[1:], uint32(status), err)
	}
	text, err := os.ReadFile(out.Name())
	formattest.Must(t, err)
	return string(text)
}

// supervise plays the supervisor of package netcall.
func supervise(c *netcall.Call) {
	if err := c.Commit(); err != nil {
		c.Fail(err)
		return
	}
	reply, accepted := makeCall(c.Request, c.Socket)
	c.Finish(reply, accepted, nil)
}

func makeCall(q netcall.Request, socket int) (reply netcall.Reply, accepted int) {
	var err error
	at := kernel.Sockaddr(unix.AF_INET, netip.AddrPortFrom(actual, q.Addr.Port()))
	switch accepted = -1; q.Op {
	case netcall.Bind:
		err = unix.Bind(socket, at)
	case netcall.Listen:
		err = unix.Listen(socket, q.Backlog)
	case netcall.Connect:
		err = unix.Connect(socket, at)
	case netcall.Accept:
		accepted, _, err = unix.Accept4(socket, unix.SOCK_CLOEXEC)
	case netcall.SockName:
		if at, err = unix.Getsockname(socket); err == nil {
			reply.Addr = netip.AddrPortFrom(named, uint16(at.(*unix.SockaddrInet4).Port))
		}
	}
	errors.As(err, &reply.Errno)
	return reply, accepted
}
