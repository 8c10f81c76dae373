package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// UDP in the hosts' network gives the results of a plain run: beside a twin job and strangers with the same ports, and through
// a trial restore, swapped hosts, a lost host and a restart.
func TestHostNetworkDatagrams(t *testing.T) {
	tier.Site(t)
	script, err := os.ReadFile("testdata/datagrams.py")
	formattest.Must(t, err)
	for _, lacks := range tier.Names(t, 1, "nonet", "rhel9+nonet", "rhel8+nonet") {
		t.Run(lacks, func(t *testing.T) {
			sitetest.Imitate(t, strings.Split(lacks, "+")...)
			users := usersHere(t)
			m := fourHosts(t, users[len(users)-1])
			defer func() {
				if t.Failed() { // while the machines are there
					m.showLogs()
				}
			}()
			keepDatagrams(m, func(gates string) []string { return []string{"-c", string(script), gates, "10.50.0.4"} })
			m.must("lam", "halt", "--purge")
		})
	}
}

// echoUDP has a stranger answer at an address of a host until the host ends.
func echoUDP(m *machines, host, address string) {
	m.do("%s </dev/null >&2", m.stranger(host, `import os
s = socket.socket(type=socket.SOCK_DGRAM)
s.bind((`+address+`))
if os.fork() == 0:
    while True:
        s.sendto(*s.recvfrom(99))`))
}

// strayDatagrams goes to every port that the kernel has chosen on the host.
const strayDatagrams = `import subprocess
for line in subprocess.getoutput("ss -Huan 'sport > 32767'").splitlines():
    host, port = line.split()[3].rsplit(":", 1)
    socket.socket(type=socket.SOCK_DGRAM).sendto(b"stray", (host.strip("[:f]*"), int(port)))`

func keepDatagrams(m *machines, args func(gates string) []string) {
	const python, limit = "/usr/bin/python3", 5 * time.Minute
	open := func(gate string) { formattest.Must(m.t, os.WriteFile(m.dir+"/"+gate, nil, 0o644)) }
	start := func(gates string, flags ...string) *run {
		flags = append(flags, "-n", "2", "-ppn", "1", "-H", "h1,h2", "--ckpt-interval", "1h", "--launcher", "pmi", python)
		return m.start(limit, append(flags, args(gates)...)...)
	}
	m.must("/bin/mkdir", "-p", m.dir+"/open/u", m.dir+"/open/v", m.dir+"/open/w")
	echoUDP(m, "h4", "'', 7100")
	m.host = "h2"
	second := m.startCommand(limit, python, append(args(m.dir+"/open"), "1", "10.50.0.1", "10.50.0.2")...)
	m.host = "h1"
	want := m.must(python, append(args(m.dir+"/open"), "0", "10.50.0.1", "10.50.0.2")...)
	second.endsWith(0)

	for _, host := range []string{"h2", "h3", "h4"} {
		echoUDP(m, host, "'', 7000")
		echoUDP(m, host, "'127.0.0.1', 7003")
	}
	r := start(m.dir, "--preflight")
	r.awaitText("at u")
	id := m.awaitNewestJob()
	if out := start(m.dir + "/open").endsWith(0); out != want {
		m.t.Fatalf("the twin says\n%s\nwant\n%s", out, want)
	}
	m.do("%s", m.stranger("h1", strayDatagrams))
	m.checkpointTwice(id)
	swapPods(m, id)
	m.do("%s", m.stranger("h1", strayDatagrams))
	open("u")
	r.awaitText("at v")
	m.checkpointTwice(id)
	open("v")
	r.awaitText("at w")
	before := m.job(id).Recoveries
	m.do("fail h2")
	m.await(time.Minute, "the recovery", func() bool { return m.job(id).Recoveries > before })
	m.must("lam", "vacate", id.String())
	m.await(time.Minute, "the end of mpirun", r.ended)
	open("w")
	if out := r.out.String() + m.startCommand(limit, "lam", "restart", "--attach", id.String()).endsWith(0); out != want {
		m.t.Errorf("the program says\n%s\nwant\n%s", out, want)
	}
	if said := r.err.String(); strings.Contains(said, "not rebuilt") {
		m.t.Errorf("want a trial restore: %s", said)
	}
}

// releasedDatagrams has UDP sockets with ordinary numbers, and an unread datagram, until a file exists.
const releasedDatagrams = `import os, socket, sys, time
own = socket.gethostbyname(socket.gethostname())
loop, named = (socket.socket(type=socket.SOCK_DGRAM) for _ in "12")
loop.bind(("127.0.0.1", 7000))
named.bind((own, 7001))
loop.sendto(b"unread", loop.getsockname())
print("bound", flush=True)
while not os.path.exists(sys.argv[1]):
    time.sleep(0.05)
assert loop.recvmsg(9) == (b"unread", [], 0, ("127.0.0.1", 7000))
named.sendmsg([b"new"], [], socket.MSG_NOSIGNAL, (own, 7001))
assert named.recvmsg(9) == (b"new", [], 0, (own, 7001))`

func TestReleasedDatagrams(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	for _, network := range []string{"host", "macvlan"} {
		t.Run(network, func(t *testing.T) {
			forReleases(t, release.Since(release.Fourth), func(c *cluster, rel release.Commit) {
				c = installRelease(c, rel)
				c.bootAgain(2, 1, "--network", network)
				r := c.start(3*releaseWait, "-n", "2", "-ppn", "1", "--launcher", "pmi", "/usr/bin/python3", "-c", releasedDatagrams, c.dir+"/gate")
				r.awaitText("bound\nbound")
				id := c.awaitNewestJob().String()
				c.must("lam", "vacate", id)
				r.endsWith(job.ExitCheckpoint)
				c.must("lam", "halt")
				release.Upgrade(c.t, build().dir, c.bins)
				c.bootAgain(2, 1)
				formattest.Must(c.t, os.WriteFile(c.dir+"/gate", nil, 0o644))
				c.startCommand(releaseWait, "lam", "restart", "--attach", id).endsWith(0)
			})
		})
	}
}
