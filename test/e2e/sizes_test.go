package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/tier"
)

// sizeLimit bounds each step of these tests.
const sizeLimit = 10 * time.Minute

// sized runs testdata/sizes.c under the usual soft limit of descriptors, and a hard one.
type sized struct {
	*cluster
	hard int
	argv []string
}

func prepareSized(t *testing.T, u user, hard int, things string) *sized {
	t.Helper()
	var l syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l); err != nil || l.Max < uint64(hard) {
		t.Skipf("needs ulimit -Hn %d", hard)
	}
	c := prepare(t, u)
	program := c.dir + "/sizes"
	if err := progtest.BuildMPI(t.Context(), ".", program, "-pthread", "-Wl,--as-needed", "testdata/sizes.c"); err != nil {
		t.Fatal(err)
	}
	c.must("/bin/mkdir", "gates", "work")
	return &sized{c, hard, append([]string{program, c.dir + "/gates"}, strings.Fields(things)...)}
}

// launch starts a command line under the limits.
func (s *sized) launch(line string, more ...string) *run {
	limits := fmt.Sprintf(`cd work && ulimit -Sn %d && ulimit -Hn %d && exec "$@"`, min(1024, s.hard), s.hard)
	return s.startCommand(3*sizeLimit, "/bin/sh", slices.Concat([]string{"-c", limits, "sh"}, strings.Fields(line), more)...)
}

func (s *sized) openGate(name string) {
	s.t.Helper()
	if err := os.WriteFile(s.dir+"/gates/"+name, nil, 0o644); err != nil {
		s.t.Fatal(err)
	}
}

func (s *sized) awaitLines(r *run, line string, n int) {
	s.t.Helper()
	s.await(sizeLimit, line, func() bool { return r.ended() || strings.Count(r.out.String(), line) >= n })
	if r.ended() {
		s.t.Fatalf("ended before %q: %s", line, r.err.String())
	}
}

// wantEnd waits for an exit code, with a text in the output or the messages.
func (s *sized) wantEnd(r *run, want int, text string) {
	s.t.Helper()
	if code, out := r.wait(); code != want || !strings.Contains(out+r.err.String(), text) {
		s.t.Fatalf("%v: exit code %d, want %d and %q:\n%s%s", r.cmd.Args, code, want, text, out, r.err.String())
	}
}

// storeAndResume has one lam store the program as a batch job, and starts ours on that job.
func (s *sized) storeAndResume(lam string) *run {
	s.t.Helper()
	r := s.launch(lam+" batch --grace 10m", s.argv...)
	s.awaitLines(r, "ready", 1)
	if err := r.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		s.t.Fatal(err)
	}
	s.wantEnd(r, 75, "ready")
	s.openGate("check")
	s.openGate("end")
	return s.launch("lam batch --grace 10m", s.argv...)
}

// startProc starts the program by lam proc run, and returns the flag with its pid.
func (s *sized) startProc() (*run, string) {
	s.t.Helper()
	r := s.launch("lam proc run --pid-file ../pid", s.argv...)
	s.awaitLines(r, "ready", 1)
	var pid []byte
	s.await(sizeLimit, "the pid", func() bool { pid, _ = os.ReadFile(s.dir + "/pid"); return len(pid) > 0 })
	return r, "--pid " + string(pid)
}

// eachSize runs a test with programs that exceed the calls and the data of one injected batch, and the limits of
// descriptors. They stay below fs.pipe-user-pages-soft, which all tests of a user share.
func eachSize(t *testing.T, test func(s *sized)) {
	type size struct {
		name   string
		hard   int
		things string
	}
	sizes := []size{
		{"descriptors", 4096, "pipes=20 unix=20 tcp=20 locks=20 polled=1900 owned=100 unowned=1 signals=6200 oldtimers=1 threads=20"},
		{"mappings", 256, "processes=70 private=4200 mapped=260 shared=260 memfds=20 deleted=20"},
	}
	if os.Getenv("LAM_TEST_LONG") != "" {
		sizes = append(sizes,
			size{"15000 descriptors", 16384, "pipes=250 unix=1000 tcp=2000 udp=500 owned=2000 readers=2000 files=500 polled=2500 timerfds=500"},
			size{"30000 mappings", 1024, "private=24000 mapped=4500 shared=1500"},
			size{"2000 threads", 1024, "threads=2000 timers=25000"},
			size{"1000 processes", 4096, "processes=1000"})
	}
	asOneUser(t, func(t *testing.T, u user) {
		for _, c := range sizes {
			t.Run(c.name, func(t *testing.T) { test(prepareSized(t, u, c.hard, c.things)) })
		}
	})
}

// TestSizesInBatchJobs runs without the features that RHEL 8 lacks, whose substitutes need descriptors in the process.
func TestSizesInBatchJobs(t *testing.T) {
	tier.Cluster(t)
	eachSize(t, func(s *sized) {
		s.env = append(s.env, "LAM_KERNEL_WITHOUT=rhel8")
		r := s.storeAndResume("lam")
		s.wantEnd(r, 0, "from checkpoint")
		s.wantEnd(r, 0, "ready\nintact\n")
	})
}

func TestSizesRollBack(t *testing.T) {
	tier.Cluster(t)
	eachSize(t, func(s *sized) {
		r, pid := s.startProc()
		s.wantEnd(s.launch("lam proc checkpoint --out ../images "+pid), 0, "images@1")
		s.openGate("check")
		s.awaitLines(r, "intact", 1)
		s.wantEnd(s.launch("lam proc rollback ../images "+pid), 0, "back at epoch 1")
		s.openGate("end")
		s.wantEnd(r, 0, "ready\nintact\nintact\n")
	})
}

func TestSizesMoveAndLoseANode(t *testing.T) {
	tier.Cluster(t)
	eachSize(t, func(s *sized) {
		s.bootAgain(2, 2)
		r := s.launch("mpirun -n 2 -ppn 1 --ckpt-interval 1h", s.argv...)
		s.awaitLines(r, "ready", 2)
		s.wantEnd(s.launch("lam drain", string(s.nodeOf(1, 1))), 0, "moved")
		s.wantEnd(s.launch("lam checkpoint 1"), 0, "committed")
		s.openGate("check")
		s.awaitLines(r, "intact", 2)
		s.must("lam", "fail", string(s.nodeOf(1, 1)))
		s.await(sizeLimit, "the recovery", func() bool { return r.ended() || len(find(s.events(1), "recovery.done")) > 1 })
		s.openGate("end")
		s.wantEnd(r, 0, "recovered, resumed from epoch")
	})
}

// In the hosts' network, a move replaces the sockets of the ranks that stay.
func TestMoveKeepsOwnersOfSockets(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		s := prepareSized(t, u, 256, "owned=2 unowned=1")
		s.bootAgain(2, 1)
		r := s.launch("mpirun -n 2 -ppn 1 --ckpt-interval 1h", s.argv...)
		s.awaitLines(r, "ready", 2)
		s.wantEnd(s.launch("lam drain", string(s.nodeOf(1, 1))), 0, "moved")
		s.openGate("check")
		s.openGate("end")
		s.wantEnd(r, 0, "no work repeated")
	})
}

// countThreads returns how many threads a user has.
func countThreads(uid int) (n int) {
	threads, _ := filepath.Glob("/proc/[0-9]*/task/*") // the pattern is good
	for _, dir := range threads {
		var st syscall.Stat_t
		if syscall.Stat(dir, &st) == nil && int(st.Uid) == uid {
			n++
		}
	}
	return n
}

func TestTooManyProcessesAreRefused(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		if u.cred != nil { // other tests start and end threads of the usual user
			const uid = ordinaryUID + 77
			u.uid, u.cred = uid, &syscall.Credential{Uid: uid, Gid: uid}
		}
		s := prepareSized(t, u, 256, "processes=90")
		r, pid := s.startProc()
		for advice, limit := range map[string]string{"raise ulimit -Hn": "", "raise ulimit -u": fmt.Sprint("prlimit --nproc=", countThreads(u.uid)+80)} {
			if limit != "" && u.uid == 0 {
				continue // root has no such limit
			}
			refused := s.launch(limit + " lam proc checkpoint --out ../images " + pid)
			if code, _ := refused.wait(); code == 0 || !strings.Contains(refused.err.String(), advice) {
				t.Errorf("exit code %d: %s", code, refused.err.String())
			}
		}
		s.openGate("check")
		s.openGate("end")
		s.wantEnd(r, 0, "ready\nintact\n")
	})
}

// TestImagesThatAReleaseErased: what a release has damaged by a long batch of injected calls is refused, and
// slightly smaller jobs go on. Root would resume without signal handlers.
func TestImagesThatAReleaseErased(t *testing.T) {
	tier.Cluster(t)
	lam := release.Fourth.Programs(t) + "/lam"
	asUsers(t, func(t *testing.T, u user) {
		for _, c := range []struct {
			things string
			code   int
			text   string
		}{
			{"polled=1975", 0, "from checkpoint"},
			{"polled=1974 owned=1", 70, "without the owner"},
			{"polled=2200", 70, "without its signal handlers"},
		} {
			s := prepareSized(t, u, 4096, c.things)
			s.wantEnd(s.storeAndResume(lam), c.code, c.text)
		}
	})
}
