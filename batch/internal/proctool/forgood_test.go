package proctool

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/tier"
)

// forGood does what its argument says once there is a file "change", and ends at the
// file "gate". Then it tells its memory and the length of a file, which a rollback sets back.
const forGood = `use POSIX; $| = 1; $what = shift; $memory = "old";
sub await { until (grep { -e } @_) { select(undef, undef, undef, 0.01) } }
sub rest { print "step 2 ok\n"; await("gate"); print "$memory ", -s "log" || 0, "\n"; exit }
if ($what eq "again") { $memory = "new"; rest() }
if ($what =~ s/^daemon: //) { if (fork) { wait; await("over"); exit } exit if fork }
elsif ($what =~ s/^child: //) { if (fork) { wait; exit } }
if ($what =~ s/^mapped: //) { open(NONE, "+>", undef); truncate(NONE, 4096); syscall(9, 0, 4096, 1, 2, fileno(NONE), 0) == -1 and die "$!" }
if ($what =~ s/^shared: //) { $at = syscall(9, 0, 4096, 3, 0x21, -1, 0) }
if ($what =~ s/^pidfd: //) { $kid = fork || _exit(0); $fd = syscall(434, $kid, 0); wait }
END { open(OVER, ">", "over") if $memory eq "new" }
open(LOG, ">", "log"); print "step 1 ok\n"; await("change", "gate");
unless (-e "gate") { syswrite(LOG, "new"); $memory = "new"; eval $what; die $@ if $@ }
rest();
`

// TestDoneForGood: a program that has done something since its checkpoint which nobody can
// take back is refused by name, and runs on with its memory and its files.
func TestDoneForGood(t *testing.T) {
	tier.Engine(t)
	const lower = `$l = pack("QQ", 100, 100); syscall(160, 7, $l) && die "$!"` // setrlimit(RLIMIT_NOFILE)
	cases := map[string]struct{ does, why string }{                            // no why: it goes back
		"another program":             {`exec "sh", "-c", 'echo "step 2 ok"; until [ -e gate ]; do sleep 0.01; done; echo new $(wc -c <log)'`, "has executed /"},
		"the same program":            {`exec $^X, $0, "again"`, "has executed /"},
		"session":                     {`child: setsid() > 0 or die "$!"`, "has begun a session"},
		"session of one of two trees": {`daemon: setsid() > 0 or die "$!"`, "has begun a session"},
		"no_new_privs":                {`syscall(157, 38, 1, 0, 0, 0)`, "cannot get them back (no_new_privs true, was false)"},
		"mapped file without a name":  {`mapped: close(NONE)`, "which has no name and is mapped"},
		"shared memory":               {`shared: syscall(11, $at, 4096)`, "has unmapped the shared memory"},
		"pidfd":                       {`pidfd: POSIX::close($fd)`, "has closed a pidfd"},
		"hard limit":                  {lower, "hard limit"},
	}
	if os.Geteuid() == 0 {
		cases["user"] = struct{ does, why string }{`setuid(1500)`, "cannot get them back (user [1500 "}
		cases["effective user"] = struct{ does, why string }{`$> = 1500`, ""}
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.share()
			w.write("p.pl", []byte(forGood))
			l := w.start("run", "perl", "p.pl", c.does)
			w.until("step 1 ")
			if name == "hard limit" && mayRaiseLimits(t, l.pid) {
				c.why = ""
			}
			if name == "no_new_privs" && strings.Contains(rights(t, l.pid), "NoNewPrivs:\t1") {
				t.Skip("these tests may gain no rights themselves")
			}
			w.lam(&Checkpoint{}, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
			w.write("change", nil)
			w.until("step 2 ")
			if err := os.Remove(filepath.Join(w.dir, "change")); err != nil {
				t.Fatal(err)
			}
			out, code := w.tryLam("rollback", "--pid", pidArg(l), "ckpt")
			wantCode, wantEnd := 70, "\nnew 3\n"
			if c.why == "" {
				wantCode, wantEnd = 0, "\nold 0\n"
			}
			if code != wantCode || !strings.Contains(out, c.why) || strings.Contains(out, "lost") {
				t.Errorf("exit code %d: %s", code, out)
			}
			w.open()
			l.wantEnd(0)
			if !strings.HasSuffix(w.text(), wantEnd) {
				t.Errorf("%q, want %q at the end", w.text(), wantEnd)
			}
		})
	}
}

// mayRaiseLimits reports whether we may raise the hard limits of a process. It tries one
// that perl does not need.
func mayRaiseLimits(t *testing.T, pid int) bool {
	t.Helper()
	if err := unix.Prlimit(pid, unix.RLIMIT_MSGQUEUE, &unix.Rlimit{}, nil); err != nil {
		t.Fatal(err)
	}
	return unix.Prlimit(pid, unix.RLIMIT_MSGQUEUE, &unix.Rlimit{Max: 1}, nil) == nil
}
