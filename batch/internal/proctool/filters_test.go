package proctool

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// mayReadFilters reports whether lam may read and suspend seccomp filters here.
func mayReadFilters(t *testing.T) bool {
	t.Helper()
	st, err := procfs.ReadStatus(unix.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	var ns unix.Stat_t
	const firstUserNamespace = 0xeffffffd // PROC_USER_INIT_INO
	return st.Seccomp == 0 && st.CapPrm&(1<<unix.CAP_SYS_ADMIN) != 0 && unix.Stat("/proc/self/ns/user", &ns) == nil && ns.Ino == firstUserNamespace
}

// allKept runs a fixture each way, and wants all that it tries to be kept.
func allKept(t *testing.T, fixture string, args ...string) {
	for name, disturb := range ways() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			said, err := things(t, fixture, disturb, args...)
			if err != nil || len(said) == 0 {
				t.Fatal(said, err)
			}
			for thing, what := range said {
				if what != "kept" {
					t.Errorf("%s: %s", thing, what)
				}
			}
		})
	}
}

// wantRefused wants one way to refuse a thing with a reason, and the program to go on.
func wantRefused(t *testing.T, fixture, way, why string, names ...string) {
	t.Helper()
	said, err := things(t, fixture, func(w *world, l *life) (*life, error) {
		_, err := ways()[way](w, l)
		if strings.Contains(w.text(), "not possible here") {
			t.Skip(w.text())
		}
		if err == nil || !strings.Contains(err.Error(), "there are obstacles") || !strings.Contains(err.Error(), why) {
			t.Errorf("%v; want %q", err, why)
		}
		if way == "rollback" { // it waits for ever in its second state
			return nil, unix.Kill(l.pid, unix.SIGKILL)
		}
		return l, nil
	}, names...)
	if err != nil {
		t.Fatal(err)
	}
	if way != "rollback" {
		compare(t, said, nil)
	}
}

// TestFilters: root keeps the seccomp filters of a program. Everybody else is told so, and
// no filter sees an injected call.
func TestFilters(t *testing.T) {
	if !mayReadFilters(t) {
		for _, thing := range []string{"seccomp filter", "seccomp filter of one thread", "seccomp filter of a child"} {
			wantRefused(t, "filters", "checkpoint", "seccomp filter, which only root may read", thing)
		}
		return
	}
	allKept(t, "filters")
	allKept(t, "filters", "seccomp filter of one thread")
	for thing, c := range map[string]struct{ way, why string }{
		"seccomp filter that is installed later":    {"rollback", "has installed a seccomp filter"},
		"seccomp filter of some threads":            {"checkpoint", "several threads have, but not all"},
		"SECCOMP_RET_USER_NOTIF":                    {"checkpoint", "SECCOMP_RET_USER_NOTIF"},
		"seccomp filter of the instruction pointer": {"checkpoint", "instruction pointer"},
	} {
		t.Run(thing, func(t *testing.T) {
			t.Parallel()
			wantRefused(t, "filters", c.way, c.why, thing)
		})
	}
}
