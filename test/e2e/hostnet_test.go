package e2e

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/remote"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// Hosts that forbid network namespaces run jobs in their own network, with each way to intercept calls.
func TestHostNetwork(t *testing.T) {
	tier.Site(t)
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
			m.swapHosts()
			m.keepAddresses()
			m.must("lam", "halt", "--purge")
		})
	}
}

// stranger returns a command that runs a Python program on a host, as a user who has no part in the job.
func (m *machines) stranger(host, program string) string {
	m.t.Helper()
	f, err := os.CreateTemp(m.bins, "stranger")
	formattest.Must(m.t, err)
	_, err = f.WriteString("import socket, sys\n" + program)
	formattest.Must(m.t, err, f.Chmod(0o644), f.Close())
	return fmt.Sprintf("nsenter --target $(cat $dir/%s.pid) --net --pid setpriv --reuid=1501 --regid=1501 --clear-groups /usr/bin/python3 %s", host, f.Name())
}

// squat has a stranger listen at a port of a host until the host ends. It stops listening at its first client.
func (m *machines) squat(host string, port int) (unvisited func()) {
	m.do("%s </dev/null >&2 &", m.stranger(host, fmt.Sprintf("socket.create_server(('', %d)).accept()", port)))
	listens := fmt.Sprintf("nsenter --target $(cat $dir/%s.pid) --net ss -Hltn 'sport = %d' | grep -q .", host, port)
	m.do("until %s; do sleep 0.05; done", listens)
	return func() { m.do("%s", listens) }
}

// keepAddresses loses a host whose port a stranger has on the spare. Each host has a second address.
func (m *machines) keepAddresses() {
	script, err := os.ReadFile("testdata/addresses.py")
	formattest.Must(m.t, err)
	for n := 1; n <= 4; n++ {
		m.do("nsenter --target $(cat $dir/h%d.pid) --net ip address add 10.60.0.%[1]d/24 dev eno1", n)
	}
	r := m.start(3*time.Minute, "-n", "2", "-ppn", "1", "-H", "h1,h2", "--ckpt-interval", "1h", "--launcher", "pmi", "/usr/bin/python3", "-c", string(script), m.dir)
	r.awaitText("at a")
	id := m.awaitNewestJob()
	unvisited := []func(){m.squat("h3", 7000), m.squat("h4", 7000)}
	m.checkpointTwice(id)
	formattest.Must(m.t, os.WriteFile(m.dir+"/a", nil, 0o644))
	r.awaitText("at b")
	m.do("fail h2")
	m.await(time.Minute, "the recovery", func() bool { return m.job(id).Recoveries == 1 })
	if begun := find(m.events(id), "recovery.begun"); len(begun) != 1 || fmt.Sprint(begun[0].Data["pods"]) != "[1]" {
		m.t.Errorf("want one recovery, in which pod 0 rolls back in place: %v", begun)
	}
	m.checkpointTwice(id) // of restored connections
	m.kill("h1", "^/usr/bin/python3 -c")
	m.await(time.Minute, "the second recovery", func() bool { return m.job(id).Recoveries == 2 })
	formattest.Must(m.t, os.WriteFile(m.dir+"/b", nil, 0o644))
	if out, want := r.endsWith(0), "interfaces True True True\nat a\nat b\ninterfaces True True True\nall as before\n"; out != want {
		m.t.Errorf("the program says\n%s\nwant\n%s", out, want)
	}
	for _, check := range unvisited {
		check()
	}
}

// checkpointTwice also captures the bytes that the first checkpoint has written again.
func (m *machines) checkpointTwice(id job.ID) {
	m.must("lam", "checkpoint", id.String())
	m.must("lam", "checkpoint", id.String())
}

// swapHosts moves two pods, each to the first host of the other. Programs that start afterwards find their peers. Strangers
// neither get the keepers' connections, nor have them run a command.
func (m *machines) swapHosts() {
	m.buildOpenMPI("../../examples/pairs.c")
	const steps = `echo at c; until [ -e $HOME/c ]; do sleep 0.05; done
mpiexec.mpich -n 2 -ppn 1 pairs -n 3 -m 100000 && mpirun.openmpi -n 2 -N 1 pairs.openmpi -n 3 -m 100000`
	want := strings.Repeat(m.reference(2, 1, []string{"pairs", "-n", "3", "-m", "100000"}), 2)
	unvisited := m.squat("h2", remote.Port)
	r := m.start(3*time.Minute, "-n", "2", "-ppn", "1", "-H", "h1,h2", "--ckpt-interval", "1h", "--launcher", "none", "sh", "-c", steps)
	r.awaitText("at c")
	id := m.awaitNewestJob()
	m.do("%s", m.stranger("h1", fmt.Sprintf(`try:
    s = socket.create_connection(("10.50.0.1", %d), 20)
    s.sendall(b"r\0\0\0\4true")
    sys.exit(s.recv(100))
except ConnectionResetError:
    pass`, remote.Port)))
	m.must("lam", "checkpoint", id.String())
	swapPods(m, id)
	formattest.Must(m.t, os.WriteFile(m.dir+"/c", nil, 0o644))
	if out := r.endsWith(0); out != "at c\n"+want {
		m.t.Errorf("the programs say\n%s\nwant\n%s", out, want)
	}
	unvisited()
}

// swapPods exchanges the pods of a job on h1 and h2.
func swapPods(m *machines, id job.ID) {
	move := func(pod int, to job.NodeID) {
		others := slices.DeleteFunc([]string{"h1", "h2", "h3", "h4"}, func(h string) bool {
			return h == string(to) || h == string(m.nodeOf(id, 0)) || h == string(m.nodeOf(id, 1))
		})
		others = append(others, string(m.nodeOf(id, pod)))
		for _, h := range others {
			m.must("lam", "drain", h)
		}
		for _, h := range others {
			m.must("lam", "drain", "--off", h)
		}
		if at := m.nodeOf(id, pod); at != to {
			m.t.Fatalf("pod %d is on %s, want %s", pod, at, to)
		}
	}
	move(0, "h4")
	move(1, "h1")
	move(0, "h2")
}
