package e2e

import (
	"os"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/tier"
)

// startServices starts testdata/services.py.
func startServices(c *cluster) *upgradedJob {
	j := &upgradedJob{stagedJob: c.newStaged(), today: build().dir}
	program, err := os.ReadFile("testdata/services.py")
	formattest.Must(c.t, err, os.WriteFile(j.dir+"/stages", append([]byte("#!/usr/bin/python3\n"), program...), 0o755))
	j.launch(c, []string{progtest.NeedMPI(c.t)}, "", "--launcher", "pmi")
	return j
}

// Jobs with and without MPI, which a release has stored on each of its networks with bytes in flight.
func TestReleasedNetworks(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	for _, network := range []string{job.NetworkHost, "tap", "macvlan", "vxlan"} {
		for name, start := range map[string]func(*cluster) *upgradedJob{"mpi": startInFlight, "services": startServices} {
			t.Run(network+"/"+name, func(t *testing.T) {
				forReleases(t, release.Since(release.Fifth), func(c *cluster, rel release.Commit) {
					if network == "tap" && c.command(time.Minute, "/bin/sh", "-c", ": <>/dev/net/tun").Run() != nil {
						if os.Getuid() != 0 {
							c.t.Skip("the user may not open /dev/net/tun")
						}
						c = prepare(c.t, usersHere(c.t)[0])
					}
					c = installRelease(c, rel)
					c.bootAgain(2, 1, "--network", network)
					j := start(c)
					j.printed = j.vacate()
					j.replacePrograms()
					bootBehind(c, map[bool]string{true: "firewall"}[network == "tap"], 2, 1) // why most jobs had the switch
					j.resume()
				})
			})
		}
	}
}

const forkPool = `import multiprocessing, os, time
table = bytearray(range(256)) * 40000
def change(part):
    table[part] += 1
    return sum(table[part::4001])
with multiprocessing.get_context("fork").Pool(3) as pool:
    print("at a", pool.map(change, range(3)), flush=True)
    while not os.path.exists(os.environ["HOME"] + "/a"): time.sleep(.02)
    print("at b", pool.map(change, range(3, 9)), flush=True)
    while not os.path.exists(os.environ["HOME"] + "/b"): time.sleep(.02)
    print(pool.map(change, range(9, 15)), sum(table))`

// A release has stored the memory that forked workers share once for each of them.
func TestReleasedForkPool(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forReleases(t, release.Since(release.Fifth), func(c *cluster, rel release.Commit) {
		want := c.must("/bin/sh", "-ec", `mkdir plain; cd plain; touch a b; HOME=$PWD /usr/bin/python3 -c "$0"`, forkPool)
		f := &frontEnd{stoppedJob: newStoppedJob(installRelease(c, rel)), batch: true}
		f.launch("/usr/bin/python3", "-c", forkPool)
		printed := f.storeAndUpgrade()
		f.pass("a")
		f.submit()
		f.run.awaitText("at b")
		if got := printed + f.finish("b", 0); got != want {
			c.t.Errorf("output:\n%swant:\n%s%s", got, want, f.run.err.String())
		}
	})
}
