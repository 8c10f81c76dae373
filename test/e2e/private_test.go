package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// gatedLog appends to a file before and after the file "go" appears.
const gatedLog = `echo one >>log; echo waiting; until [ -e ../go ]; do sleep 0.1; done; echo two >>log; cat log`

// startGated starts gatedLog without a booted cluster, and returns the runtime directory of the private one.
func (c *cluster) startGated(args ...string) (*run, string) {
	c.t.Helper()
	c.must("/bin/mkdir", c.dir+"/work")
	r := c.start(3*time.Minute, append(args, "-n", "1", "-wdir", c.dir+"/work", "/bin/sh", "-c", gatedLog)...)
	notice := regexp.MustCompile(`\(LAM_RUNTIME_DIR=(.*?)\)`)
	c.await(2*time.Minute, "the job runs", func() bool {
		if r.ended() {
			c.t.Fatalf("mpirun has ended: %s", r.err.String())
		}
		return r.out.String() != "" && notice.MatchString(r.err.String())
	})
	return r, notice.FindStringSubmatch(r.err.String())[1]
}

func TestMpirunWithoutCluster(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		if got, want := c.mpirun(2*time.Minute, "-H", "localhost:3", "ring", "20"), c.undisturbed(3, "ring", "20"); got != want {
			t.Errorf("prints %q, want %q", got, want)
		}
		if code, _ := c.start(2*time.Minute, "/bin/sh", "-c", "exit 7").wait(); code != 7 {
			t.Errorf("exit status %d, want 7", code)
		}
		if left, _ := filepath.Glob(c.dir + "/[rs]/*"); len(left) > 0 {
			t.Errorf("left behind: %s", left)
		}
	})
}

// Where network namespaces are forbidden, mpirun runs on one node all the same, and says how to resume the job.
func TestMpirunWithoutNetworkNamespaces(t *testing.T) {
	tier.Cluster(t)
	for _, lacks := range []string{"nonet", "rhel8+nonet"} {
		t.Run(lacks, func(t *testing.T) {
			c := prepare(t, ordinaryUser())
			want := c.undisturbed(3, "ring", "20")
			sitetest.Imitate(t, strings.Split(lacks, "+")...)
			for _, options := range [][]string{{"-n", "3"}, {"-H", "localhost:3", "--ckpt-interval", "off", "-wd", c.bins}} {
				if got := c.mpirun(time.Minute, append(options, "ring", "20")...); got != want {
					t.Errorf("%v: prints %q, want %q", options, got, want)
				}
			}
			c.start(time.Minute, "--launcher", "pmi", "-n", "2", "/bin/sh", "-c", "exit 7").endsWith(7)
			c.start(time.Minute, "--launcher", "none", "-n", "2", "/bin/true").endsWith(job.ExitPermission)
			if code, said := c.start(time.Minute, "-n", "3", "/bin/sh", "-c", "ring 20").wait(); code != job.ExitUsage && (code != 0 || said != want) {
				t.Errorf("a hidden program ends with %d, and prints %q", code, said)
			}
			resumesOnlyWhenTold(c)
		})
	}
}

func resumesOnlyWhenTold(c *cluster) {
	c.must("/bin/mkdir", "work")
	args := []string{"--ckpt-interval", "1s", "-n", "1", "-wdir", c.dir + "/work", "/bin/sh", "-c", "echo start $(cat ../input); " + gatedLog}
	until := func(input string, end syscall.Signal) *run {
		c.must("/bin/sh", "-c", "echo "+input+" >input; : >work/log; rm -rf .lam")
		r := c.start(time.Minute, args...)
		r.awaitText("start " + input + "\nwaiting")
		if end == syscall.SIGKILL {
			c.await(time.Minute, "a checkpoint", func() bool { return c.must("/usr/bin/find", ".lam", "-name", "COMMITTED") != "" })
		}
		formattest.Must(c.t, r.cmd.Process.Signal(end))
		if code, _ := r.wait(); code == job.ExitCheckpoint {
			c.t.Errorf("%v did not reach the ranks: %s", end, r.err.String())
		}
		return r
	}
	until("a", syscall.SIGTERM)
	_, resume, _ := strings.Cut(until("b", syscall.SIGKILL).err.String(), "resume it with: ")
	resume, _, _ = strings.Cut(resume, "\n")
	c.must("/usr/bin/touch", "go")
	if out := c.must("/bin/sh", "-c", resume+" 2>&1"); !strings.Contains(out, "goes on from") || !strings.HasPrefix(out, "start b\n") || !strings.Contains(out, "\none\ntwo\n") {
		c.t.Errorf("%s printed %q", resume, out)
	}
}

// The commands that lam prints after mpirun was killed resume the job.
func TestPrivateClusterKeepsCheckpoint(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		c.must("/bin/mkdir", "work")
		c.must("/bin/sh", "-c", `mpirun -wdir work /bin/sh -c "$0" >out 2>err & until [ -s out ]; do sleep 0.1; done; kill -9 $!`, gatedLog)
		var resume string
		c.await(2*time.Minute, "the way to resume", func() (found bool) {
			said, _ := os.ReadFile(c.dir + "/err")
			_, resume, found = strings.Cut(string(said), "To resume: ")
			return found
		})
		if out := c.must("/bin/sh", "-ec", ": >go; "+resume); !strings.HasSuffix(out, "\none\ntwo\n") || strings.Count(out, "one\n") != 1 {
			t.Errorf("after the restart: %q", out)
		}
	})
}

// h1 is a login node: it runs mpirun, and must get no rank.
func TestPrivateClusterOnHosts(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		m := switchOn(t, u, 3)
		if err := os.WriteFile(m.dir+"/ssh", fmt.Appendf(nil, "#!/bin/sh\nexec /usr/bin/%s \"$@\"\n", m.launcher), 0o755); err != nil {
			t.Fatal(err)
		}
		usual := append(slices.Clone(m.env), "PATH="+m.dir+":"+os.Getenv("PATH"))
		m.env = usual
		r, runtime := m.startGated("-H", "h2,h3", "--spares", "1")
		m.env = append(slices.Clone(usual), "LAM_RUNTIME_DIR="+runtime)
		m.must("lam", "checkpoint", "1")
		m.do("fail h2")
		m.await(2*time.Minute, "a recovery", func() bool { return m.job(1).Recoveries > 0 })
		if node := m.nodeOf(1, 0); node != "h3" {
			t.Errorf("the rank restarted on %s", node)
		}
		m.env = usual
		m.must("/bin/touch", m.dir+"/go")
		if code, out := r.wait(); code != 0 || out != "waiting\none\ntwo\n" || !strings.Contains(r.err.String(), "survives the loss of a node") {
			t.Errorf("exit status %d, %q\n%s", code, out, r.err.String())
		}
		if !eventually(time.Minute, func() bool { return m.left("h1")+m.left("h3") == "" }) {
			t.Errorf("left on h1: %q; on h3: %q", m.left("h1"), m.left("h3"))
		}
	})
}

// With lam as the only file, it is the daemon and the job's ssh, too.
func TestLamAlone(t *testing.T) {
	tier.Site(t)
	asOneUser(t, func(t *testing.T, u user) {
		m := switchOn(t, u, 2)
		lam := m.dir + "/my tools/lam"
		m.must("/usr/bin/install", "-D", m.bins+"/lam", lam)
		m.must(lam, "boot", "--launcher", m.launcher, "-H", "h1,h2")
		if got := m.must(lam, "run", "-wdir", m.dir, "--launcher", "none", "-ppn", "1", "sh", "-c", "ssh lam-j1-p1 hostname"); got != "lam-j1-p1\n" {
			t.Errorf("prints %q", got)
		}
		m.must(lam, "halt", "--purge")
	})
}
