package proctool

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// way is what a program of testdata/things.h goes through between putting its
// things into their first state and checking them. An error is the refusal or
// the failure of a command. Without a life, the program was ended.
type way func(w *world, l *life) (*life, error)

func ways() map[string]way {
	return map[string]way{
		"undisturbed": func(_ *world, l *life) (*life, error) { return l, nil },
		"checkpoint": func(w *world, l *life) (*life, error) {
			return l, w.proc("checkpoint", "--pid", pidArg(l), "--out", "ckpt")
		},
		"restart": func(w *world, l *life) (*life, error) {
			if err := w.proc("checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt"); err != nil {
				return nil, err
			}
			l.wantEnd(128 + int(unix.SIGKILL))
			return w.tryStart("restart", "ckpt")
		},
		"rollback": func(w *world, l *life) (*life, error) {
			if err := w.proc("checkpoint", "--pid", pidArg(l), "--out", "ckpt"); err != nil {
				return nil, err
			}
			w.order("change")
			w.until("step 2 ")
			if err := os.Remove(filepath.Join(w.dir, "go")); err != nil {
				return nil, err
			}
			return l, w.proc("rollback", "--pid", pidArg(l), "ckpt")
		},
	}
}

// proc runs a command of lam proc to its end.
func (w *world) proc(args ...string) error {
	w.t.Helper()
	if out, code := w.tryLam(args...); code != 0 && !w.isExpected(code, out) {
		return fmt.Errorf("lam proc %s: exit code %d: %s", args[0], code, out)
	}
	return nil
}

// isExpected reports whether a command has ended with the finding that the world's fixture has to give, and no other.
func (w *world) isExpected(code int, said string) bool {
	return code == job.ExitInternal && w.finding != "" && progtest.HasOnlyFinding(said, w.finding)
}

// order tells the program to change its things or to check them.
func (w *world) order(what string) {
	w.t.Helper()
	w.write("order", []byte(what))
	if err := os.Rename(filepath.Join(w.dir, "order"), filepath.Join(w.dir, "go")); err != nil {
		w.t.Fatal(err)
	}
}

// things runs a fixture one way and returns what it says of each thing.
func things(t *testing.T, name string, disturb way, args ...string) (map[string]string, error) {
	w := newWorld(t)
	w.file = true // so that a rollback takes the output back, too
	w.finding = map[string]string{
		"raw": "IPV6_PKTINFO is not kept", "filters": "CPU times and start times have begun anew",
		"leases": "that a copy would break", "owners": "/stat was open at the checkpoint",
	}[name]
	l := w.start(append([]string{"run", "--files-exempt", "go", build(t, name)}, args...)...)
	w.until("step 1 ")
	l, err := disturb(w, l)
	if err != nil || l == nil {
		return nil, err
	}
	w.order("keep")
	if code := l.end(); !w.isExpected(code, l.errs.String()) {
		l.wantEnd(0)
	}
	said := map[string]string{}
	for line := range strings.Lines(l.errs.String() + w.text()) {
		if w.finding != "" && (strings.Contains(line, w.finding) || strings.Contains(line, "undisturbed run; check")) {
			continue
		}
		if thing, what, ok := strings.Cut(strings.TrimSpace(line), ": "); ok && (said[thing] == "" || what == "lost") {
			said[thing] = what
		}
	}
	for _, thing := range args {
		if said[thing] == "" && !strings.HasPrefix(thing, "-") {
			t.Errorf("fixture %s says nothing of %q", name, thing)
		}
	}
	return said, nil
}

// fault is a line of testdata/faults.txt: a thing that does not come back today.
type fault struct {
	fixture string
	ways    []string // with "user:" in front: only for ordinary users
	thing   string
}

func faults(t *testing.T) []fault {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("testdata", "faults.txt"))
	if err != nil {
		t.Fatal(err)
	}
	var out []fault
	for line := range strings.Lines(string(b)) {
		if f := strings.SplitN(strings.TrimSpace(line), " ", 3); len(f) == 3 && f[0] != "#" {
			out = append(out, fault{f[0], strings.Split(f[1], ","), f[2]})
		}
	}
	return out
}

// lost are the things of a fixture that one way is known to lose.
func lost(t *testing.T, fixture, way string) map[string]bool {
	t.Helper()
	out := map[string]bool{}
	for _, f := range faults(t) {
		if f.fixture == fixture && (slices.Contains(f.ways, way) || os.Getuid() != 0 && slices.Contains(f.ways, "user:"+way)) {
			out[f.thing] = true
		}
	}
	return out
}

// TestThings: what a fixture says of each of its things is that it was kept, but
// for the known faults; and those are still there.
func TestThings(t *testing.T) {
	for _, fixture := range []string{"attributes", "advice", "children", "owners", "options", "terminals", "netlink", "sockets", "queues", "deleted", "leases", "raw", "jail", "aio"} {
		for name, disturb := range ways() {
			if name == "checkpoint" { // with a trial restore, which must pass and disturb nothing
				disturb = func(w *world, l *life) (*life, error) {
					w.preflight(l)
					return l, nil
				}
			}
			t.Run(fixture+"/"+name, func(t *testing.T) {
				t.Parallel()
				keepsThings(t, fixture, name, disturb)
			})
		}
	}
}

func keepsThings(t *testing.T, fixture, way string, disturb func(*world, *life) (*life, error)) {
	said, err := things(t, fixture, disturb, omitUnsupported(t, fixture, way)...)
	if err != nil {
		t.Fatal(err)
	}
	known := lost(t, fixture, way)
	for _, thing := range alone()[fixture] {
		delete(known, thing)
	}
	compare(t, said, known)
}

// alone are things that are tried one at a time: what goes wrong with them
// disturbs all others.
func alone() map[string][]string {
	return map[string][]string{
		"attributes": {
			"PR_SET_KEEPCAPS", "PR_SET_TSC", "keyring of a session", "sched policy deadline",
			"mlockall future", "mlockall future since",
		},
		"aio":       {"context that is made later", "context of a parent", "request that is submitted later"},
		"advice":    {"mseal", "MAP_DROPPABLE"},
		"children":  {"ended child", "child that is waited for later", "group of an ended child", "SEM_UNDO", "SEM_UNDO that SETVAL clears later"},
		"deleted":   {"deleted directory that outlives the one above", "deleted directory below one that is replaced later"},
		"terminals": {"terminal of a session that is closed later"},
		"owners":    {"O_PATH", "O_TMPFILE", "mode of a file", "/dev/console", "epoll of a child's descriptor"},
	}
}

// TestThingsAlone is TestThings for one thing at a time. A program that a way
// back refuses or loses has lost the thing.
func TestThingsAlone(t *testing.T) {
	tier.Engine(t)
	for fixture, names := range alone() {
		for _, thing := range names {
			for name, disturb := range ways() {
				if name == "undisturbed" { // things has seen its first state
					continue
				}
				t.Run(strings.Join([]string{fixture, thing, name}, "/"), func(t *testing.T) {
					t.Parallel()
					said, err := things(t, fixture, disturb, thing)
					if err != nil {
						t.Log(err)
						said = map[string]string{thing: "lost"}
					}
					known := lost(t, fixture, name)
					maps.DeleteFunc(known, func(k string, _ bool) bool { return k != thing })
					compare(t, said, known)
				})
			}
		}
	}
}

// TestRefusedThings: a checkpoint names every thing that it cannot take, and the
// program goes on with all of them. What stands together is found together.
func TestRefusedThings(t *testing.T) {
	for _, c := range []struct {
		fixture string
		said    map[string]string // by thing
	}{
		{"owners", map[string]string{
			"fanotify": "[fanotify]", "io_uring": "[io_uring]", "perf_event_open": "[perf_event]",
			"landlock ruleset": "[landlock-ruleset]", "bpf map": "bpf-map", "generic netlink": "netlink sockets of protocol 16",
			"/dev/fuse": "/dev/fuse", "/dev/net/tun": "/dev/net/tun", "packet mode of a pipe": "pipes in packet mode",
		}},
		{"queues", map[string]string{"mq_notify": "queue /notifies: a notification (mq_notify)"}},
		{"owners", map[string]string{"descriptor of a time namespace": "(time:["}},
		{"owners", map[string]string{"file of a thread of init": "a process that is not captured"}},
		{"leases", map[string]string{
			"lease for writing of a mapped file": "mapped): a lease", "lease for writing of a locked file": "locked): a lease",
			"lease of two descriptors": "two): a lease", "F_SETDELEG": "F_SETDELEG",
		}},
		{"terminals", map[string]string{"locked terminal of a session": "which is locked"}},
		{"owners", map[string]string{"F_NOTIFY": "F_NOTIFY"}},
		{"options", map[string]string{"begun datagram": "not sent yet"}},
		{"netlink", map[string]string{"unread netlink message": "messages that were not read"}},
		{"raw", map[string]string{"unread packet": "packets or errors that were not read", "PACKET_RX_RING": "PACKET_RX_RING", "PACKET_FANOUT": "PACKET_FANOUT"}},
		{"raw", map[string]string{"raw socket that is shut down for writing": "was shut down"}},
		{"children", map[string]string{"SEM_UNDO of two processes": "(SEM_UNDO) with process"}},
		{"sockets", map[string]string{"file in the place of a name": "a file that is no socket"}},
		{"deleted", map[string]string{"deleted directory in a protected one": "shut/in (deleted)): a restart could not make it again"}},
		{"deleted", map[string]string{"watch of a deleted directory": "the file of watch 1"}},
		{"children", map[string]string{"working directory in /proc of an ended child": "working directory /proc/"}},
		{"advice", map[string]string{"userfaultfd": "[userfaultfd]"}},
		{"advice", map[string]string{"memfd_secret": "/secretmem"}},
		{"aio", map[string]string{"request that stays in flight": "io_submit stay in flight"}},
		{"aio", map[string]string{"inherited ring": "inherited the ring of io_setup"}},
		{"attributes", map[string]string{"timer of some thread's clock": "CLOCK_THREAD_CPUTIME_ID"}},
		{"attributes", map[string]string{"pending SIGTRAP": "SIGTRAP is pending"}},
		{"attributes", map[string]string{"landlock": "confined by Landlock"}},
		{"attributes", map[string]string{"landlock of one thread": "confined by Landlock"}},
		{"attributes", map[string]string{"keyring of a process": "keyring of a process"}},
		{"attributes", map[string]string{"keyring of a thread": "keyring of a thread"}},
		{"attributes", map[string]string{"modify_ldt": "modify_ldt"}},
		{"attributes", map[string]string{"PR_SET_MDWE": "PR_SET_MDWE"}},
		{"attributes", map[string]string{"PR_SET_SYSCALL_USER_DISPATCH": "PR_SET_SYSCALL_USER_DISPATCH"}},
		{"children", map[string]string{"exit signal of a child": "instead of SIGCHLD"}},
		{"children", map[string]string{"unshare CLONE_NEWNS": "a mnt namespace of its own"}},
		{"children", map[string]string{"unshare CLONE_NEWNET": "a net namespace of its own"}},
		{"children", map[string]string{"ended first thread of a child": "main thread has ended"}},
	} {
		names := slices.Sorted(maps.Keys(c.said))
		t.Run(names[0], func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.file = true
			l := w.start(append([]string{"run", build(t, c.fixture)}, names...)...)
			w.until("step 1 ")
			out, _ := w.tryLam("checkpoint", "--pid", pidArg(l), "--out", "ckpt")
			for _, thing := range names {
				if strings.Contains(w.text(), thing+": not possible here") {
					progtest.SkipPart(t, thing, "not possible here")
				} else if !strings.Contains(out, c.said[thing]) {
					t.Errorf("%s: no %q in %s", thing, c.said[thing], out)
				}
			}
			w.order("keep")
			l.wantEnd(0)
			for _, thing := range names {
				if strings.Contains(w.text(), thing+": lost") {
					t.Errorf("%s: lost by a checkpoint that was refused", thing)
				}
			}
		})
	}
}

func compare(t *testing.T, said map[string]string, known map[string]bool) {
	t.Helper()
	if len(said) == 0 {
		t.Error("the fixture says nothing of any thing")
	}
	for _, thing := range slices.Sorted(maps.Keys(said)) {
		switch what := said[thing]; {
		case what == "not possible here", what == "cannot be changed": // then "kept" proves nothing
			progtest.SkipPart(t, thing, what)
		case what == "lost" && !known[thing]:
			t.Errorf("%s: lost", thing)
		case what == "kept" && known[thing]:
			t.Errorf("%s: kept; take it off testdata/faults.txt and mend its row in docs/state.md", thing)
		}
	}
	for thing := range known {
		if said[thing] == "" {
			t.Errorf("%s is in testdata/faults.txt, and the fixture says nothing of it", thing)
		}
	}
}

// TestRawPktinfoIsNamed: Linux does not tell that option of a raw socket, and it was lost without a word.
func TestRawPktinfoIsNamed(t *testing.T) {
	const note = "IPv6 raw socket of protocol 253: IPV6_PKTINFO is not kept"
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 253)
	if err != nil {
		t.Skipf("no IPv6 raw socket: %v", err)
	}
	_ = unix.Close(fd)
	for name, back := range map[string]way{
		"restart": func(w *world, l *life) (*life, error) {
			l, err := ways()["restart"](w, l)
			if err == nil {
				w.order("keep")
				if l.wantEnd(job.ExitInternal); !strings.Contains(l.errs.String(), note) {
					err = errors.New(l.errs.String())
				}
			}
			return nil, err
		},
		"rollback": func(w *world, l *life) (*life, error) {
			err := w.proc("checkpoint", "--pid", pidArg(l), "--out", "ckpt")
			if out, code := w.tryLam("rollback", "--pid", pidArg(l), "ckpt"); code != job.ExitInternal || !strings.Contains(out, note) {
				err = errors.Join(err, errors.New(out))
			}
			return l, err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if _, err := things(t, "raw", back); err != nil {
				t.Error(err)
			}
		})
	}
}
