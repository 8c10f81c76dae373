package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// Processes are killed on hosts that stay up, and whose kernels close the connections.
func TestKillsInHostNetwork(t *testing.T) {
	tier.Site(t)
	launchers := map[string][]string{
		"ranks":   {"rounds"},
		"hydra":   {"--launcher", "none", "sh", "-c", `mpiexec.mpich -n 3 -ppn 1 rounds $0; true`},
		"openmpi": {"--launcher", "none", "sh", "-c", `mpirun.openmpi -n 3 -N 1 rounds.openmpi $0`},
	}
	for _, name := range tier.Names(t, 1, "openmpi+nonet", "hydra+nonet", "ranks+nonet", "openmpi+rhel8+nonet", "ranks+rhel8+nonet") {
		t.Run(name, func(t *testing.T) {
			parts := strings.Split(name, "+")
			sitetest.Imitate(t, parts[1:]...)
			users := usersHere(t)
			m := fourHosts(t, users[len(users)-1])
			defer func() {
				if t.Failed() { // while the machines are there
					m.showLogs()
				}
			}()
			m.buildOpenMPI("testdata/rounds.c")
			formattest.Must(t, exec.CommandContext(t.Context(), "mpicc.mpich", "-o", m.bins+"/rounds", "testdata/rounds.c").Run())
			r := m.start(4*time.Minute, append(append([]string{"-n", "3", "-ppn", "1", "--ckpt-interval", "1h"}, launchers[parts[0]]...), m.dir+"/end")...)
			r.awaitText("connected")
			id := m.awaitNewestJob()
			const supervisor, daemon = "^[^ ]* pod --inside", "^[^ ]* run --node"
			m.killAndRecover(id, 1, supervisor, true)
			m.killAndRecover(id, 0, supervisor, true)
			m.killAndRecover(id, 2, supervisor+"|"+daemon, true)
			m.endWithoutDaemon(id, supervisor, daemon)
			if parts[0] == "ranks" {
				m.killAndRecover(id, 1, "^[^ ]*rounds ", true)
				m.killAndRecover(id, 1, "^[^ ]* podinit", true)
			}
			for line := range strings.Lines(r.out.String() + r.err.String()) {
				if line != "connected\n" && !strings.HasPrefix(line, "mpirun: ") {
					t.Errorf("a kill has added the line %q", line)
				}
			}
			m.killAndRecover(id, 1, "rounds|lamd|^/proc/self/exe", false)
			formattest.Must(t, os.WriteFile(m.dir+"/end", nil, 0o644))
			out := r.endsWith(0)
			t.Log(out, r.err.String())
			if !strings.HasSuffix(out, "over\n") { // peers may have seen the last kill
				t.Errorf("the output is\n%s", out)
			}
		})
	}
}

// endWithoutDaemon kills a supervisor while its daemon is stopped: pod-init has to end the pod by itself.
func (m *machines) endWithoutDaemon(id job.ID, supervisor, daemon string) {
	m.t.Helper()
	m.must("lam", "checkpoint", id.String())
	host, before := m.nodeOf(id, 2), m.job(id).Recoveries
	const there = "nsenter --target $(cat $dir/%s.pid) --pid --mount "
	m.do(there+"pkill -STOP -f '%s'", host, daemon)
	m.kill(host, supervisor)
	m.do(there+`timeout 60 sh -c 'while pgrep ^rounds; do sleep 0.1; done'`, host)
	m.do(there+"pkill -CONT -f '%s'", host, daemon)
	m.await(time.Minute, "the recovery", func() bool { return m.job(id).Recoveries > before })
}

// killAndRecover kills processes on the host of a pod. Only that host may be blamed, and with inPlace the other pods must be
// rolled back in place.
func (m *machines) killAndRecover(id job.ID, pod int, pattern string, inPlace bool) {
	m.t.Helper()
	m.must("lam", "checkpoint", id.String())
	host, before, earlier := m.nodeOf(id, pod), m.job(id).Recoveries, len(find(m.events(id), "recovery.begun"))
	m.kill(host, pattern)
	m.await(time.Minute, "the recovery", func() bool { return m.job(id).Recoveries > before })
	begun := find(m.events(id), "recovery.begun")[earlier:]
	if cause := fmt.Sprint(begun[0].Data["cause"]); !strings.Contains(cause, string(host)) {
		m.t.Errorf("%s was killed on %s, but the cause is: %s", pattern, host, cause)
	}
	if rebuilt := fmt.Sprint(begun[len(begun)-1].Data["pods"]); inPlace && (len(begun) > 1 || rebuilt != fmt.Sprint([]int{pod})) {
		m.t.Errorf("%s was killed on %s, and pods %s were rebuilt: %v", pattern, host, rebuilt, begun)
	}
}

// A host's packets to the port for ranks are lost, so the daemons notice nothing.
func TestSilenceInHostNetwork(t *testing.T) {
	tier.Site(t)
	sitetest.Imitate(t, "nonet")
	users := usersHere(t)
	m := fourHosts(t, users[len(users)-1])
	r := m.start(2*time.Minute, append([]string{"-n", "3", "-ppn", "1", "--ckpt-interval", "1h"}, "sh", "-c", "echo begun; until [ -e $0 ]; do sleep 0.2; done", m.dir+"/end")...)
	r.awaitText("begun")
	id := m.awaitNewestJob()
	m.must("lam", "checkpoint", id.String())
	const rule = "nsenter --target $(cat $dir/h3.pid) --net ip rule %s to 10.50.0.2 ipproto tcp dport 7949 blackhole"
	m.do(rule, "add")
	m.await(time.Minute, "the warning", func() bool { return strings.Contains(r.err.String(), "do not reach those on") })
	m.do(rule, "delete")
	formattest.Must(t, os.WriteFile(m.dir+"/end", nil, 0o644))
	r.endsWith(0)
}
