package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/mpi/companion"
	"github.com/lampause/lampause/mpi/rankenv"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/tier"
)

// These tests store jobs whose state depends on a mechanism of their release. Each first has the kernel or the
// release confirm that state. Today's build then replaces the release in place, and resumes the job.

// installRelease returns the cluster with a release's programs and libraries, in a directory of their own.
func installRelease(c *cluster, rel release.Commit) *cluster {
	c = c.withPrograms(c.dir + "/bin")
	release.Install(c.t, rel.Programs(c.t), c.bins)
	c.env = append(c.env, "PATH="+c.bins+":"+os.Getenv("PATH"))
	return c
}

// findInProc returns the directories in /proc of the cluster's processes whose command lines begin with program.
func findInProc(c *cluster, program string, want int) (dirs []string) {
	c.t.Helper()
	for _, p := range leftovers(c.dir) {
		if pid, line, _ := strings.Cut(p, " "); strings.HasPrefix(line, program+" ") {
			dirs = append(dirs, "/proc/"+pid)
		}
	}
	if len(dirs) != want {
		c.t.Fatalf("%s runs as %q, want %d processes", program, dirs, want)
	}
	return dirs
}

// startInFlight starts testdata/inflight.c with MPICH.
func startInFlight(c *cluster) *upgradedJob {
	j := &upgradedJob{stagedJob: c.newStaged(), today: build().dir}
	formattest.Must(c.t, progtest.BuildMPI(c.t.Context(), ".", j.dir+"/stages", "-O1", "testdata/inflight.c"))
	j.launch(c, []string{progtest.NeedMPI(c.t), "-wdir", j.dir + "/plain"}, "", "-wdir", j.dir+"/job") // on hosts, commands start in /
	return j
}

// resume restarts the job, has one rank roll back in place to the release's image, and takes a checkpoint of today.
func (j *upgradedJob) resume() {
	j.restart()
	j.c.loseOnly(j.id, 1)
	j.c.must("lam", "checkpoint", j.id.String())
	j.finish()
}

func TestReleasedPromotedConnections(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		m := switchOn(t, u, 3)
		c, hosts := installRelease(m.cluster, release.Fourth), []string{"boot", "--launcher", m.launcher, "-H", "h1,h2,h3", "--spares", "1"}
		c.must("lam", append(hosts, "--network", "tap")...)
		for _, c.host = range []string{"h3", "h2", "h1"} { // their PATH has today's lamd
			c.must("/bin/sh", "-c", `cmp /proc/$(pgrep -of "^lamd run")/exe "$0"`, c.bins+"/lamd")
		}
		j := startInFlight(c)
		c.await(releaseWait, "promoted connections", func() bool {
			c.must("lam", "checkpoint", j.id.String())
			return slices.ContainsFunc(c.events(j.id), func(e control.Event) bool { return e.Data["promoted"] != nil })
		})
		j.printed = j.vacate()
		if all := find(c.events(j.id), "checkpoint.committed"); all[len(all)-1].Data["promoted"] == nil {
			t.Fatalf("the stored checkpoint has no promoted connection: %v", all)
		}
		j.replacePrograms()
		c.must("lam", hosts...)
		j.restart()
		before := c.job(j.id).Recoveries
		m.kill(c.nodeOf(j.id, 1), "^"+j.dir+"/stages ")
		c.await(releaseWait, "the recovery", func() bool { return c.job(j.id).Recoveries > before })
		c.must("lam", "checkpoint", j.id.String())
		j.finish()
		c.must("lam", "halt", "--purge")
	})
}

func TestReleasedHostNetwork(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forReleases(t, release.Since(release.Fourth), func(c *cluster, rel release.Commit) {
		c = installRelease(c, rel)
		c.bootAgain(2, 1, "--network", "host")
		j := startInFlight(c)
		hosts := map[string]bool{}
		for _, daemon := range findInProc(c, "lamd run", 3) {
			network, err := os.Readlink(daemon + "/ns/net")
			hosts[network] = err == nil
		}
		for _, rank := range findInProc(c, j.dir+"/stages", 2) {
			network, err := os.Readlink(rank + "/ns/net")
			if !hosts[network] {
				c.t.Fatalf("a rank is in %s, want one of the hosts' %v: %v", network, hosts, err)
			}
			delete(hosts, network)
		}
		j.printed = j.vacate()
		j.replacePrograms()
		c.bootAgain(2, 1)
		j.resume()
	})
}

// The job also has the release's correction of Open MPI, and its lamd as keeper and ssh.
func TestReleasedFabric(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forReleases(t, release.Since(release.Fourth), func(c *cluster, rel release.Commit) {
		needFabric(c.t)
		c = installRelease(c, rel)
		c.env = append(c.env, "LAM_FABRIC_STATS=1", "OMPI_MCA_mpi_yield_when_idle=1")
		c.bootAgain(2, 1)
		j := &upgradedJob{stagedJob: c.newStaged(), today: build().dir}
		buildWithOpenMPI4(c.t, j.dir+"/stages", "testdata/inflight.c")
		j.launch(c, []string{"/usr/bin/env", "mpirun.openmpi", "--oversubscribe", "--mca", "btl", "self,vader"}, "", "--fabric", "socket")
		for _, rank := range findInProc(c, j.dir+"/stages", 2) {
			wantLoaded(c, rank, rankenv.FabricLibrary)
			wantLoaded(c, rank, filepath.Join(rankenv.PodComponents, companion.OpenMPIHook))
		}
		j.upgrade()
		j.resume()
		if sum := bench.SumFabricCounters(j.err.String()); sum.Endpoints < 2 || sum.Carried() != "sockets" {
			c.t.Errorf("the provider did not carry the messages: %+v\n%s", sum, j.err.String())
		}
	})
}

// wantLoaded checks that a rank has loaded a library of its pod, which is a copy of the installed one.
func wantLoaded(c *cluster, rank, library string) {
	c.t.Helper()
	name := filepath.Base(library)
	wantSameBytes(c.t, rank+"/root"+library, filepath.Join(c.bins, name))
	if maps, err := os.ReadFile(rank + "/maps"); !strings.Contains(string(maps), strings.TrimSuffix(name, ".so")) {
		c.t.Fatalf("%s does not map %s: %v", rank, name, err)
	}
}

func wantSameBytes(t *testing.T, path, original string) {
	t.Helper()
	got, err := os.ReadFile(path)
	want, failed := os.ReadFile(original)
	if formattest.Must(t, err, failed); !bytes.Equal(got, want) {
		t.Fatalf("%s is no copy of %s", path, original)
	}
}

// SQLite and tar get their files made anew twice from the release's image: by the restart, and after a crash.
func TestReleasedOpenScratchFiles(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	program, err := os.ReadFile("testdata/identities.py")
	formattest.Must(t, err)
	for _, name := range []string{"batch", "mpirun"} {
		t.Run(name, func(t *testing.T) {
			forReleases(t, release.Since(release.Fourth), func(c *cluster, rel release.Commit) {
				want := c.must("/bin/sh", "-ec", `mkdir plain; cd plain; touch a b; HOME=$PWD TMPDIR=$PWD /usr/bin/python3 -c "$0"`, string(program))
				f := &frontEnd{stoppedJob: newStoppedJob(installRelease(c, rel)), batch: name == "batch"}
				f.launch("/usr/bin/python3", "-c", string(program))
				stored := holdScratchFiles(f.cluster)
				printed := f.storeAndUpgrade()
				for _, file := range stored { // since 0.5 they outlast a halt, but another node would lack them
					formattest.Must(c.t, os.RemoveAll(file.path))
				}
				f.pass("a")
				f.submit()
				f.run.awaitText("at b")
				for i, now := range holdScratchFiles(f.cluster) {
					if os.SameFile(stored[i].info, now.info) {
						c.t.Errorf("scratch file %d was not made anew", i)
					}
				}
				if got := printed + f.finish("b", 0); got != want || !strings.Contains(want, "tar 0 ") {
					c.t.Errorf("output:\n%swant:\n%s%s", got, want, f.run.err.String())
				}
			})
		})
	}
}

// storeAndUpgrade prepares the next submit, and returns the output that it will not repeat.
func (f *frontEnd) storeAndUpgrade() (printed string) {
	if f.batch {
		f.checkpoint()
		release.Upgrade(f.t, build().dir, f.bins)
		return ""
	}
	j := &upgradedJob{stagedJob: &stagedJob{run: f.run, id: f.awaitNewestJob()}, today: build().dir}
	j.upgrade()
	f.run, f.line = nil, []string{"lam", "restart", "--attach", j.id.String()}
	return j.printed
}

type scratchFile struct {
	path string
	info os.FileInfo
}

// holdScratchFiles returns the files that the programs of identities.py have open. It holds them until the test ends,
// so that no new file gets their inode numbers.
func holdScratchFiles(c *cluster) (files []scratchFile) {
	c.t.Helper()
	for i, open := range []struct{ program, file string }{{"/usr/bin/python3", "results.db"}, {"tar", "member"}} {
		links, err := filepath.Glob(findInProc(c, open.program, 1)[0] + "/fd/*")
		formattest.Must(c.t, err)
		for _, link := range links {
			if path, err := os.Readlink(link); err == nil && filepath.Base(path) == open.file {
				held, err := os.Open(link)
				formattest.Must(c.t, err)
				c.t.Cleanup(func() { held.Close() })
				info, err := held.Stat()
				formattest.Must(c.t, err)
				files = append(files, scratchFile{path, info})
			}
		}
		if len(files) != i+1 {
			c.t.Fatalf("%s does not have %s open once", open.program, open.file)
		}
	}
	return files
}
