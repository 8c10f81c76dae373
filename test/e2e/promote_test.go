package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// usersHosts boots three hosts and a spare with the switch, without any privilege.
func usersHosts(t *testing.T, test func(t *testing.T, m *machines)) {
	asUsers(t, func(t *testing.T, u user) {
		if u.cred == nil {
			t.Skip("only an ordinary user's connections are promoted")
		}
		m := fourHosts(t, u, "--network", "tap")
		defer func() {
			if t.Failed() { // while the machines are there
				m.showLogs()
				out, _ := m.command(5*time.Second, "/bin/sh", "-c", "tail -n 30 $LAM_RUNTIME_DIR/*/pods/*/pod.log").CombinedOutput()
				t.Logf("h1:\n%s", out)
			}
		}()
		test(t, m)
	})
}

// promoted returns how many connections the newest checkpoint of a job has found on the hosts'
// own network; 0 when there was none since its last recovery.
func (m *machines) promoted(id job.ID) (n int) {
	m.t.Helper()
	for _, e := range m.events(id) {
		switch e.Event {
		case "checkpoint.committed":
			count, _ := e.Data["promoted"].(float64) // 0 is left out
			n = int(count)
		case "recovery.begun":
			n = 0
		}
	}
	return n
}

// promotingCheckpoints counts the checkpoints of a job that had promoted connections.
func (c *cluster) promotingCheckpoints(id job.ID) (n int) {
	c.t.Helper()
	for _, e := range find(c.events(id), "checkpoint.committed") {
		if e.Data["promoted"] != nil {
			n++
		}
	}
	return n
}

// awaitPromotion repeats a step until a checkpoint says that all pairs of three pods are promoted,
// and the kernel of h1 that a program has connections to both other hosts.
func (m *machines) awaitPromotion(id job.ID, program string, step func()) {
	m.t.Helper()
	m.await(time.Minute, "promoted connections", func() bool {
		step()
		return m.job(id).Epoch > 0 && m.promoted(id) >= 3 &&
			strings.Count(m.must("/bin/sh", "-c", "ss -Htnp state established dst 10.50.0.0/24"), `"`+program+`"`) >= 2
	})
}

// kill kills the processes of a host whose command lines match.
func (m *machines) kill(host job.NodeID, pattern string) {
	m.t.Helper()
	m.do(`nsenter --target $(cat $dir/%s.pid) --pid --mount pkill -KILL -f '%s' || true`, host, pattern)
}

// checker is the byte-sequence checker with messages that no buffer holds.
func checker(program string, steps int) []string {
	return []string{program, "-n", strconv.Itoa(steps), "-k", "10", "-m", "4000000", "-u", "20000"}
}

func promoting(interval string) []string {
	return []string{"-n", "3", "-ppn", "1", "--ckpt-interval", interval}
}

// The connections of an ordinary user's job move to the hosts' own network, whoever has them.
func TestPromotion(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	usersHosts(t, func(t *testing.T, m *machines) {
		m.promoteAgain()
		m.promoteShared()
		m.promoteByDefault()
		m.loseSwitches()
	})
}

// promoteAgain has a rank run out of descriptors, which only keeps its connections on the switch. Then it is
// killed, and its host loses its power. The other ranks hear of neither and are rolled back in place; the next
// checkpoint promotes again. In between it moves live.
func (m *machines) promoteAgain() {
	prog := append(checker("pairs", 200), "-u", "100000")
	want := m.reference(3, 1, prog)
	r := m.start(5*time.Minute, mpirunArgs(promoting("off"), prog)...)
	const id, rank = job.ID(2), "^[^ ]*pairs "
	checkpoint := func() { m.must("lam", "checkpoint", id.String()) }
	m.await(time.Minute, "the job", func() bool { return m.job(id).State == job.Running })
	checkpoint()
	limit := func(files string) {
		m.do(`nsenter --target $(cat $dir/%s.pid) --pid --mount --setuid %d --setgid %[2]d sh -c 'p=$(pgrep -f "%s"); prlimit --nofile=%s: --pid $p'`, m.nodeOf(id, 1), m.uid, rank, files)
	}
	limit(`$(n=0; left=4; while [ $left -gt 0 ]; do [ -L /proc/$p/fd/$n ] || left=$((left-1)); n=$((n+1)); done; echo $n)`)
	if checkpoint(); m.promoted(id) >= 3 {
		m.t.Errorf("%d connections are promoted, want only those of the two other ranks", m.promoted(id))
	}
	limit("1024")
	m.awaitPromotion(id, "pairs", checkpoint)
	for n, fault := range []func(host job.NodeID){
		func(host job.NodeID) { m.kill(host, rank) },
		func(host job.NodeID) {
			m.must("lam", "drain", string(host))
			m.must("lam", "drain", "--off", string(host))
			if done := find(m.events(id), "recovery.done"); done[len(done)-1].Data["live"] != true {
				m.t.Errorf("ranks with promoted connections did not move live: %v", done)
			}
		},
		func(host job.NodeID) { m.do("fail %s", host) },
	} {
		fault(m.nodeOf(id, 1))
		m.await(time.Minute, fmt.Sprintf("recovery %d", n+1), func() bool { return m.job(id).Recoveries == n+1 })
		begun := find(m.events(id), "recovery.begun")[n].Data
		if fmt.Sprint(begun["pods"]) != "[1]" || strings.Contains(fmt.Sprint(begun["cause"]), "torn") {
			m.t.Errorf("recovery %d is not for pod 1 alone, or has another cause: %v", n+1, begun)
		}
		m.awaitPromotion(id, "pairs", checkpoint)
	}
	if code, got := r.wait(); code != 0 || got != want {
		m.t.Errorf("exit code %d, output\n%s\nwant\n%s\n%s", code, got, want, r.err.String())
	}
}

// promoteShared runs a program that looks at its descriptors.
func (m *machines) promoteShared() {
	script, err := os.ReadFile("testdata/shares.py")
	if err != nil {
		m.t.Fatal(err)
	}
	if _, err := exec.LookPath("/usr/bin/python3"); err != nil {
		m.t.Skip(err)
	}
	const want = "child True b'x' True\nparent True b'x' True\nFalse False True\nb'ended' False\n"
	got := m.mpirun(3*time.Minute, mpirunArgs(promoting("1s"), []string{"--promote", "-n", "2", "--launcher", "pmi", "/usr/bin/python3", "-c", string(script)})...)
	if got != want {
		m.t.Errorf("the program says\n%s\nwant\n%s", got, want)
	}
}

// promoteByDefault: checkpoints come early without an option, also after the job was vacated and restarted. A job
// with --no-promote stays on the switch.
func (m *machines) promoteByDefault() {
	prog := append(checker("pairs", 100000), "-k", "100000", "-m", "1000")
	const id = job.ID(4)
	r := m.start(3*time.Minute, mpirunArgs(promoting("1h"), prog)...)
	commits := func(id job.ID) int { return len(find(m.events(id), "checkpoint.committed")) }
	checkpoint := func() { m.must("lam", "checkpoint", id.String()) } // a busy machine may miss an early one's turn
	m.await(time.Minute, "two early checkpoints", func() bool { return m.job(id).Epoch > 0 && commits(id) >= 2 })
	m.awaitPromotion(id, "pairs", checkpoint)
	m.must("lam", "vacate", id.String())
	if code, out := r.wait(); code != job.ExitCheckpoint || strings.Contains(strings.ToLower(out+r.err.String()), "error") {
		m.t.Errorf("vacated: exit code %d, output\n%s\n%s", code, out, r.err.String())
	}
	before := commits(id)
	m.must("lam", "restart", id.String())
	m.await(time.Minute, "an early checkpoint after the restart", func() bool { return commits(id) > before })
	m.awaitPromotion(id, "pairs", checkpoint)
	m.must("lam", "kill", id.String())
	r = m.start(3*time.Minute, mpirunArgs(append(promoting("500ms"), "--no-promote"), prog)...)
	m.await(time.Minute, "three checkpoints", func() bool { return m.job(id+1).Epoch > 0 && commits(id+1) >= 3 })
	if n := m.promotingCheckpoints(id + 1); n > 0 {
		m.t.Errorf("%d checkpoints promote in spite of --no-promote", n)
	}
	m.must("lam", "kill", (id + 1).String())
	r.wait()
}

// Jobs of both MPIs with promoted connections meet a fault at a random moment, each of
// LAM_TEST_ROUNDS times (default 5).
func TestPromotionSoak(t *testing.T) {
	tier.Site(t)
	if os.Getenv("LAM_TEST_LONG") == "" {
		t.Skip("takes minutes: LAM_TEST_LONG=1")
	}
	rounds, err := strconv.Atoi(os.Getenv("LAM_TEST_ROUNDS"))
	if err != nil {
		rounds = 5
	}
	usersHosts(t, func(t *testing.T, m *machines) {
		m.buildOpenMPI("../../examples/pairs.c")
		programs := []string{"pairs"}
		if _, err := exec.LookPath(openMPI("mpicc")); err == nil {
			programs = append(programs, "pairs.openmpi")
		}
		want, id := m.reference(3, 1, checker("pairs", 100)), job.ID(1)
		for round := range rounds {
			for _, program := range programs {
				id++
				r := m.start(4*time.Minute, mpirunArgs(promoting("500ms"), checker(program, 100))...)
				m.awaitPromotion(id, program, func() {})
				time.Sleep(rand.N(600 * time.Millisecond))
				what, repair := m.harm(id, round, program)
				code, got := r.wait()
				if code != 0 || got != want {
					t.Fatalf("%s, %s: exit code %d, output\n%s\nwant\n%s\n%s", program, what, code, got, want, r.err.String())
				}
				t.Logf("%s, %s: %s", program, what, m.history(id))
				repair()
			}
		}
	})
}

// history says what became of the checkpoints of a job, and which pods it has lost.
func (m *machines) history(id job.ID) string {
	all := m.events(id)
	text := fmt.Sprintf("%d checkpoints, %d connections promoted at the end", len(find(all, "checkpoint.committed")), m.promoted(id))
	for _, e := range all {
		switch e.Event {
		case "checkpoint.abandoned":
			text += fmt.Sprintf("\nabandoned: %v", e.Data["reason"])
		case "recovery.begun":
			text += fmt.Sprintf("\npods %v rebuilt: %v", e.Data["pods"], e.Data["cause"])
		}
	}
	return text
}

// harm brings a fault on a pod of a job that is not on the host of mpirun.
func (m *machines) harm(id job.ID, round int, program string) (what string, repair func()) {
	m.t.Helper()
	host := m.nodeOf(id, 1+rand.N(2))
	switch round % 5 {
	case 1:
		m.kill(host, "^[^ ]*"+program+" ")
		return "a rank is killed on " + string(host), func() {}
	case 3:
		m.kill(host, " pod --inside ")
		return "the supervisor is killed on " + string(host), func() {}
	}
	m.do("fail %s", host)
	return string(host) + " loses its power", func() {
		m.do("machine %s %s", host, host[1:])
		m.must("lam", "grow", "--launcher", m.launcher, string(host))
	}
}

// TestPromotionSpeed prints the times of messages: two ranks on two hosts under
// MPICH's own launcher, on the network in user space and promoted, in LAM_TEST_TURNS turns.
func TestPromotionSpeed(t *testing.T) {
	tier.Site(t)
	turns, err := strconv.Atoi(os.Getenv("LAM_TEST_TURNS"))
	if err != nil {
		t.Skip("measures, and wants a quiet machine: LAM_TEST_TURNS=5")
	}
	usersHosts(t, func(t *testing.T, m *machines) {
		trips, ssh := m.bins+"/trips", m.bins+"/ssh-hosts"
		if err := progtest.BuildMPI(t.Context(), ".", trips, "-O2", "../../mpi/trips/program/trips.c"); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(ssh, []byte("#!/bin/sh\nexec "+m.launcher+` "$@"`+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
		ways := [][]string{
			{progtest.NeedMPI(t), "-launcher", "ssh", "-launcher-exec", ssh, "-hosts", "h1,h2", "-genv", "UCX_TLS", "tcp,self", "-genv", "UCX_NET_DEVICES", sitetest.Link, "-genv", "MPIR_CVAR_NOLOCAL", "1"},
			{"mpirun", "--no-promote"},
			{"mpirun"},
		}
		us := make([]map[int][]float64, len(ways))
		for turn := range turns {
			for i, way := range ways {
				us[i] = m.trips(us[i], append(slices.Clone(way), "-n", "2", "-ppn", "1", trips, "6"))
			}
			if m.promoted(job.ID(2*turn+2)) == 0 {
				t.Fatal("nothing was promoted in time: the machine is too busy")
			}
		}
		fmt.Println("| one way | plain MPI | tap | ratio | promoted | ratio |\n|---|---|---|---|---|---|")
		for _, size := range []int{8, 64 << 10, 1 << 20} {
			median := func(way int) float64 { return slices.Sorted(slices.Values(us[way][size]))[turns/2] }
			cell := func(way int) string {
				return fmt.Sprintf("%.1f µs (%.0f MB/s)", median(way), float64(size)/median(way))
			}
			fmt.Printf("| %d B | %s | %s | %.2f | %s | %.2f |\n", size, cell(0), cell(1), median(1)/median(0), cell(2), median(2)/median(0))
		}
	})
}

// trips runs a command that starts mpi/trips/program/trips.c, and adds its times to those by size.
func (m *machines) trips(us map[int][]float64, line []string) map[int][]float64 {
	m.t.Helper()
	// MPICH 4.0 may hang in MPI_Finalize under its own launcher, when all is said.
	out, err := m.command(30*time.Second, "/usr/bin/timeout", append([]string{"20"}, line...)...).CombinedOutput()
	times := regexp.MustCompile(`(\d+) bytes: ([\d.]+) us`).FindAllStringSubmatch(string(out), -1)
	if len(times) != 3 {
		m.t.Fatalf("%v: %v\n%s", line, err, out)
	}
	if us == nil {
		us = map[int][]float64{}
	}
	for _, found := range times {
		size, _ := strconv.Atoi(found[1]) // as the pattern says
		took, _ := strconv.ParseFloat(found[2], 64)
		us[size] = append(us[size], took)
	}
	return us
}

// loseSwitches kills the switches of a job, which costs no recovery.
func (m *machines) loseSwitches() {
	want := m.reference(3, 1, program(300))
	r := m.startOnThree(program(300))
	id := m.awaitNewestJob()
	m.awaitEpoch(id, 0)
	if n := m.killSwitches(); n != 3 {
		m.t.Errorf("%d switches, want one for each pod", n)
	}
	m.awaitEpoch(id, m.job(id).Epoch)
	if got := r.endsWith(0); got != want || m.job(id).Recoveries > 0 {
		m.t.Errorf("after %d recoveries, output\n%s\nwant\n%s", m.job(id).Recoveries, got, want)
	}
}
