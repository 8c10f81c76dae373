package e2e

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// While a job runs, the user prepares the next one: edits the inputs, rebuilds the program and renames the
// directory. Ranks that are rolled back in place and ranks that are rebuilt both keep what they had.
func TestInputsAndCodeStay(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	progtest.NeedMPI(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		sh := func(script string) string { return c.must("/bin/sh", "-ec", "cd "+c.dir+"; "+script) }
		if err := progtest.BuildMPI(t.Context(), ".", c.dir+"/inputs", "testdata/inputs.c"); err != nil {
			t.Fatal(err)
		}
		sh("mkdir job gates; cp inputs job; cd job; echo abcd >read; echo efgh >update; echo ijkl >closed")
		r := c.start(3*releaseWait, "-n", "2", "-ppn", "1", "--wdir", c.dir+"/job", "--ckpt-interval", "1h", c.dir+"/job/inputs", c.dir+"/gates")
		r.awaitText("stage 0")
		id := c.awaitNewestJob()
		c.must("lam", "checkpoint", id.String())

		sh("sed -i s/^/EDITED/ job/read job/update; rm job/inputs; cp /bin/false job/inputs; mv job moved")
		c.loseNode(id, 1)
		sh("touch gates/0")
		r.awaitText("stage 1")
		sh("sed -i s/^/EDITED/ moved/closed")
		c.loseNode(id, 0)
		sh("touch gates/1")
		r.awaitText("stage 2")
		c.must("lam", "checkpoint", id.String())
		c.loseNode(id, 1)
		sh("touch gates/2 gates/3")
		r.endsWith(0)

		want := strings.Repeat("aei bfj cg- dh- ", 2) + "EDITEDabcd\nEDITEDefgh\nEDITEDijkl\n"
		if got := sh("cd moved; cmp inputs /bin/false; cat log.0 log.1 read update closed"); got != want {
			t.Errorf("files have %q, want %q", got, want)
		}
		if _, err := os.Stat(c.dir + "/job"); err == nil {
			t.Error("the directory was recreated under its old name")
		}
	})
}

// gatedReader reads a line of descriptor $1 before a gate in the directory $0, and another after it.
const gatedReader = `[ $1 = 0 ] || exec 3<in; read x <&$1; echo at a; until [ -e $0/a ]; do sleep 0.05; done; read x <&$1; echo $x >result`

func TestRestartRefusesChangedInput(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		s := newStoppedJob(boot(t, u, 2, 0))
		s.put(s.work, "in", "first\nold\n")
		r := s.begin("run", "-n", "2", "-ppn", "1", "sh", "-c", gatedReader, s.dir, "3")
		s.reach(r, "a\nat a")
		s.await(time.Minute, "vacate", func() bool { return s.command(time.Minute, "lam", "vacate", "1").Run() == nil })
		r.wait()
		s.put(s.work, "in", "first\nnew\n")
		s.put(s.dir, "a", "")
		s.begin("restart", "1", "--attach").endsWith(job.ExitConflict)
		s.lam(job.ExitConflict, []string{"restart", "1"}, "/in was changed")
		s.lam(0, []string{"restart", "1", "--attach", "--set-aside-changed"})
		s.has("result", "old\n")
		s.has("in", "first\nnew\n")
	})
}

func TestBatchRefusesChangedInput(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	for name, fd := range map[string]string{"stdin": "0", "opened": "3"} {
		t.Run(name, func(t *testing.T) {
			asOneUser(t, func(t *testing.T, u user) {
				s := newStoppedJob(prepare(t, u))
				batch := func(flag string) *run {
					stdin := map[string]string{"0": " <in"}[fd]
					return s.startCommand(time.Minute, "/bin/sh", "-c", `cd "$0" && exec lam batch `+flag+` sh -c "$@"`+stdin, s.work, gatedReader, s.dir, fd)
				}
				s.put(s.work, "in", "first\nold\n")
				r := batch("")
				s.reach(r, "a")
				if err := r.cmd.Process.Signal(syscall.SIGTERM); err != nil {
					t.Fatal(err)
				}
				r.endsWith(job.ExitCheckpoint)
				s.put(s.work, "in", "first\nnew\n")
				s.put(s.dir, "a", "")
				r = batch("")
				if r.endsWith(job.ExitConflict); !strings.Contains(r.err.String(), s.work+"/in ") {
					t.Errorf("the input is not named:\n%s", r.err.String())
				}
				if out := batch("--keep-changed").endsWith(0); out != "at a\n" {
					t.Errorf("output %q", out)
				}
				s.has("result", "new\n")
			})
		})
	}
}

// holdingReader reads 6 bytes of each file in its arguments, and 4 more of the last after a gate. It has no children,
// so it can be rolled back in place.
const holdingReader = `$| = 1; $gate = shift;
for (@ARGV) { s/RANK/$ENV{PMI_RANK}/; open(my $f, $_) or die $!; sysread $f, $x, 6 unless /rewound/; push @f, $f }
print "at a\n"; select undef, undef, undef, 0.05 until -e "$gate/a"; sysread $f[-1], $x, 4; open R, ">result"; print R $x`

// What a live recovery does about inputs that changed after the checkpoint.
func TestRecoveryWithChangedInputs(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		s := newStoppedJob(boot(t, u, 2, 1))
		sh := func(script string) { s.must("/bin/sh", "-ec", "cd "+s.work+"; "+script) }
		begin := func(id job.ID, files ...string) *run {
			r := s.begin(append([]string{"run", "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", "perl", "-e", holdingReader, s.dir}, files...)...)
			s.reach(r, "a\nat a")
			s.await(time.Minute, "a checkpoint", func() bool { return s.command(time.Minute, "lam", "checkpoint", id.String()).Run() == nil })
			return r
		}
		sh(`printf 'first\nold\n' | tee in edited.0 edited.1 fortran; echo go | tee control rewound`)
		r := begin(1, "edited.RANK", "+<fortran", "control", "rewound", "in")
		sh(`printf 'first\nnew\n' | tee edited.0 edited.1 fortran; echo stop | tee control rewound >>in`)
		s.loseNode(1, 1)
		s.put(s.dir, "a", "")
		r.endsWith(job.ExitInternal)
		for name, want := range map[string]bool{"edited.0": true, "edited.1": true, "fortran": true, "in": false, "control": true, "rewound": true} {
			if strings.Contains(r.err.String(), "/"+name+" was edited") != want {
				t.Errorf("%s: want named = %v:\n%s", name, want, r.err.String())
			}
		}

		sh("rm result ../../a; truncate -s 20M in") // too large for a copy
		r = begin(2, "in")
		sh("mv in old; echo new >in")
		s.must("lam", "fail", string(s.nodeOf(2, 1)))
		if r.endsWith(job.ExitConflict); !strings.Contains(r.err.String(), s.work+"/in was replaced") {
			t.Errorf("the input is not named:\n%s", r.err.String())
		}
		sh("mv old in; touch ../../a")
		s.lam(0, []string{"restart", "2", "--attach"})
		s.has("result", "old\n")
	})
}
