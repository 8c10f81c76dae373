package e2e

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// machines are hosts h1, h2, ... that only share the kernel. The commands of the cluster
// run on the first one.
type machines struct {
	*cluster
	uid     int // who runs commands
	orders  io.Writer
	answers *bufio.Scanner
}

// switchOn makes n machines for a user; everything of them is gone at the end.
func switchOn(t *testing.T, u user, n int) *machines {
	t.Helper()
	if !site.HasLogin() {
		t.Skip("only root can make machines with an sshd")
	}
	c := prepare(t, u)
	keys, err := os.MkdirTemp("", "lam-e2e-m-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(keys) })
	// The ordinary user gives commands to the clusters of root, too.
	if err := errors.Join(os.Chmod(keys, 0o755), os.Chown(c.sessions.login.TmpDir, ordinaryUID, -1)); err != nil {
		t.Fatal(err)
	}
	script := []string{"/bin/bash", "testdata/machines.sh", keys, site.HostScript()}
	for i := range n {
		script = append(script, fmt.Sprintf("h%d", i+1))
	}
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), script[0], script[1:]...)    // ends with its input
	cmd.Env = append(slices.Clip(c.env), "LAM_TEST_UNDER="+strings.Join(sitetest.Under(), " ")) // with PATH
	cmd.WaitDelay = 5 * time.Second
	var errs bytes.Buffer
	cmd.Stderr = &errs
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = in.Close()
		_ = cmd.Wait()
		c.on = nil
		if t.Failed() {
			t.Logf("machines: %s", errs.String())
		}
	})
	m := &machines{cluster: c, orders: in, answers: bufio.NewScanner(out), uid: u.uid}
	if !m.answers.Scan() {
		t.Fatalf("no machines: %s", errs.String())
	}
	key := "id"
	if u.cred != nil {
		key = "id-tester"
	}
	c.launcher = "ssh -o BatchMode=yes -F " + filepath.Join(keys, key+".config")
	c.on = func(host string) []string {
		pid, err := os.ReadFile(filepath.Join(keys, host+".pid"))
		if err != nil {
			t.Fatal(err)
		}
		enter := []string{"nsenter", "--target", strings.TrimSpace(string(pid)), "--net", "--pid", "--mount", "--uts", "--ipc"}
		if m.uid != 0 {
			enter = append(enter, site.AsUser()...)
		}
		return enter
	}
	c.host = "h1"
	for i, v := range c.env { // each machine has a /run of its own
		switch {
		case strings.HasPrefix(v, "LAM_RUNTIME_DIR="):
			c.env[i] = fmt.Sprintf("LAM_RUNTIME_DIR=/run/user/%d", u.uid)
		case strings.HasPrefix(v, "LAM_STATE_DIR="):
			c.env[i] = fmt.Sprintf("LAM_STATE_DIR=/run/user/%d-state", u.uid)
		}
	}
	return m
}

// do has the machines' script carry out a line.
func (m *machines) do(format string, args ...any) {
	m.t.Helper()
	line := fmt.Sprintf(format, args...)
	if _, err := fmt.Fprintln(m.orders, line); err != nil || !m.answers.Scan() || m.answers.Text() != "done" {
		m.t.Fatalf("%s: %v, %q", line, err, m.answers.Text())
	}
}

// bootHosts boots a cluster of hosts; it may fail.
func (m *machines) bootHosts(flags ...string) (string, error) {
	args := append([]string{"boot", "--launcher", m.launcher}, flags...)
	out, err := m.command(2*time.Minute, "lam", args...).CombinedOutput()
	return string(out), err
}

// examine has lam doctor look at hosts.
func (m *machines) examine(hosts string) (string, error) {
	out, err := m.command(time.Minute, "lam", "doctor", "--launcher", m.launcher, "-H", hosts).CombinedOutput()
	return string(out), err
}

// metricsPort is where a Prometheus server on each host would ask. left looks for it.
const metricsPort = "7945"

// scraped returns the lines that all of some hosts tell a Prometheus server of a series.
func (m *machines) scraped(series string, hosts ...string) (all []string) {
	m.t.Helper()
	defer func() { m.host = "h1" }()
	for _, m.host = range hosts {
		all = append(all, m.scrape(series, `exec 3<>/dev/tcp/127.0.0.1/`+metricsPort+`; printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3; cat <&3`)...)
	}
	return all
}

// left lists what a cluster has left on a host.
func (m *machines) left(host string) string {
	m.t.Helper()
	m.host = host
	defer func() { m.host = "h1" }()
	out, err := m.command(20*time.Second, "/bin/sh", "-c",
		`ls -d /run/user/*/* /run/user/*-state/*/boot 2>/dev/null; ps -eo args | grep "^[^ ]*lamd "; ip -o link | grep -vE ": (lo|eno1)@?"; ss -Hltun | grep :794; true`).CombinedOutput()
	if err != nil {
		m.t.Fatalf("%v: %s", err, out)
	}
	return string(out)
}

// buildOutside builds testdata/outside.c where every user can run it.
func (c *cluster) buildOutside() string {
	c.t.Helper()
	program := filepath.Join(c.bins, "outside")
	if out, err := exec.CommandContext(c.t.Context(), "gcc", "-O1", "-o", program, "testdata/outside.c").CombinedOutput(); err != nil {
		c.t.Fatalf("%v\n%s", err, out)
	}
	return program
}

// provide makes a server outside of the cluster, and a name server on each host's own
// loopback that knows it. It returns the program that ranks use them with.
func (m *machines) provide(hosts ...string) string {
	m.t.Helper()
	program := m.buildOutside()
	const start = "nsenter --target %s --net setpriv --pdeathsig KILL %s %s >&2 </dev/null &"
	m.do(start, "$wires", program, "serve 10.50.0.250 27000")
	for _, h := range hosts {
		m.do(start, "$(cat $dir/"+h+".pid)", program, "names 127.0.0.53 10.50.0.250")
	}
	return program
}

// The two lines that a user with hosts types: boot over ssh, run a job. A host loses its
// power; then the cluster is halted from another host than the one it was booted from.
// With root the job is another user's. Its ranks keep connections to a server outside meanwhile.
func TestHosts(t *testing.T) {
	tier.Site(t)
	asUsers(t, func(t *testing.T, u user) {
		m := switchOn(t, u, 4)
		if out, err := m.bootHosts("-H", "h1,h2,h3,h4", "--spares", "1", "--metrics", metricsPort); err != nil || strings.Count(out, "alive") != 4 {
			t.Fatalf("%v\n%s", err, out)
		}
		if u.cred == nil {
			m.uid = ordinaryUID // root's daemons serve everybody
			if err := os.Chown(m.dir, m.uid, m.uid); err != nil {
				t.Fatal(err)
			}
		}
		want := m.reference(3, 1, program(300))
		needing := append([]string{m.provide("h1", "h2", "h3", "h4"), "need", "licences.example.org", "27000"}, program(300)...)
		r := m.start(4*time.Minute, mpirunArgs([]string{"-n", "3", "-ppn", "1", "--ckpt-interval", "500ms"}, needing)...)
		const id = job.ID(2)
		m.awaitEpoch(id, 0)
		if got := m.scraped("lam_job_protected", "h1", "h2", "h3", "h4"); !slices.Equal(got, []string{`lam_job_protected{job_id="2"} 1`}) {
			t.Errorf("all hosts together say of the job: %q", got)
		}
		m.do("fail h3")
		if code, got := r.wait(); code != 0 || got != want || !strings.Contains(r.err.String(), "1 recovery after the loss of h3") {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, r.err.String())
		}
		if said := r.err.String(); strings.Count(said, "resets: 2\n") != 3 || strings.Count(said, "has connections to the outside") != 1 ||
			!strings.Contains(said, "rank 0 to 10.50.0.250:27000") {
			t.Errorf("each rank's two connections have to be reset once, and mpirun to tell so before:\n%s", said)
		}
		m.uid = u.uid
		dead := "h3"
		if u.cred != nil { // is the same for root
			m.comeBack(want)
			dead = "h4"
			m.do("fail h4")
		}
		m.host = "h2"
		out, err := m.command(time.Minute, "lam", "halt", "--purge").CombinedOutput()
		if err != nil || !strings.Contains(string(out), "lam: "+dead+" could not be told") || strings.Contains(string(out), "h5") {
			t.Errorf("halt: %v\n%s", err, out)
		}
		for _, h := range []string{"h1", "h2", "h3", "h4"} {
			if h == dead {
				continue
			}
			look := func() string {
				left := m.left(h)
				if h != "h1" {
					return left
				}
				first, rest, _ := strings.Cut(left, "\n")
				if !strings.Contains(first, "/authority-") {
					return "nothing that could admit hosts to what " + dead + " may have\n" + left
				}
				return rest
			}
			left := look()
			for end := time.Now().Add(10 * time.Second); left != "" && time.Now().Before(end); { // the leader waits a moment for the dead one
				left = look()
			}
			if left != "" {
				t.Errorf("left on %s:\n%s", h, left)
			}
		}
	})
}

// comeBack ends all nodes but the first, and has lam grow bring them back, with a new one.
// Two of the three voters are gone: h2 loses its log, h4 ends in order and keeps it. So h4 alone can make a
// majority again, and h2 must not vote before. h3 has been off since the job. Then the new
// one leaves, while it has a rank.
func (m *machines) comeBack(want string) {
	m.t.Helper()
	m.do("fail h2")
	const reboot = `pkill -TERM -f "lamd host$"; while pgrep -f "lamd host$" >/dev/null; do sleep 0.1; done`
	m.do("nsenter --target $(cat $dir/h4.pid) --pid --mount bash -c '%s'", reboot)
	m.do(`echo "10.50.0.5 h5" >>$dir/hosts`)
	m.do("machine h2 2 && machine h3 3 && machine h5 5")
	grow := func(args ...string) (string, error) {
		out, err := m.command(2*time.Minute, "lam", append([]string{"grow", "--launcher", m.launcher}, args...)...).CombinedOutput()
		return string(out), err
	}
	if out, err := grow("--wait", "1s", "h5"); err == nil || !strings.Contains(out, "no place in the cluster yet") {
		m.t.Errorf("grow without a leader: %v\n%s", err, out)
	}
	if left := m.left("h5"); left != "" {
		m.t.Errorf("left on h5:\n%s", left)
	}
	if out, err := grow("h2", "h3", "h4", "h5"); err != nil || strings.Count(out, "alive") != 5 {
		m.t.Fatalf("grow: %v\n%s", err, out)
	}
	if got := m.scraped("lam_has_leader", "h1", "h5"); !slices.Equal(got, []string{`lam_has_leader{node="h1"} 1`, `lam_has_leader{node="h5"} 1`}) {
		m.t.Errorf("an old host and a new one: %q", got)
	}
	r := m.start(time.Minute, mpirunArgs([]string{"-n", "3", "-ppn", "1", "-H", "h2,h4,h5"}, program(300))...)
	m.await(20*time.Second, "ranks on h5", func() bool { return strings.Contains(m.must("lam", "nodes"), "3:2") })
	if out := m.must("lam", "shrink", "h5"); !strings.Contains(out, "moved from h5 to h3") {
		m.t.Errorf("shrink:\n%s", out)
	}
	m.await(20*time.Second, "no daemon on h5", func() bool { return !strings.Contains(m.left("h5"), "lamd") })
	m.must("lam", "halt", "--purge", "--launcher", m.launcher, "-H", "h5") // copies of images
	if left := m.left("h5"); left != "" {
		m.t.Errorf("left on h5:\n%s", left)
	}
	if code, got := r.wait(); code != 0 || got != want {
		m.t.Errorf("on the hosts that came back: exit code %d\n%s\nwant\n%s\n%s", code, got, want, r.err.String())
	}
}

// What keeps hosts from being a cluster is said by name, with the cure, before anything
// is started, and leaves nothing behind.
func TestHostsThatDoNotFit(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	asUsers(t, func(t *testing.T, u user) {
		if u.cred != nil {
			t.Skip("is the same for root")
		}
		m := switchOn(t, u, 3)
		on := func(host, script string) {
			t.Helper()
			m.do("nsenter --target $(cat $dir/%s.pid) --net --pid --mount --uts %s", host, script)
		}
		for _, c := range []struct {
			name   string
			change func()
			hosts  string
			say    []string
			undo   func()
		}{
			{name: "no such host", hosts: "h1,h9", say: []string{"h9: cannot be reached", "has to work without a password"}},
			{
				name: "two names of one machine", hosts: "h1,h2,h2b", say: []string{"h2b: it is the same machine as h2"},
				change: func() { m.do(`echo "10.50.0.2 h2b" >>$dir/hosts`) },
			},
			{
				name: "port in use", hosts: "h1,h2,h3", say: []string{"h3: TCP port 7947 of 10.50.0.3 is in use"},
				change: func() { on("h3", `bash -c "nc -lk 10.50.0.3 7947 </dev/null >/dev/null 2>&1 & sleep 0.2"`) },
				undo:   func() { on("h3", "pkill -x nc") },
			},
			{
				name: "no way between two", hosts: "h1,h2,h3", say: []string{"h2 does not reach h3 at 10.50.0.3, port tcp 7946: no way there", "firewall"},
				change: func() { on("h2", "ip route add unreachable 10.50.0.3") },
				undo:   func() { on("h2", "ip route del unreachable 10.50.0.3") },
			},
			{
				name: "no program", hosts: "h1,h2", say: []string{"h2: there is no lamd", "install lampause there"},
				change: func() { on("h2", "mount -t tmpfs tmpfs "+m.bins) },
				undo: func() {
					if out, err := m.bootHosts("-H", "h1,h2", "--ship"); err != nil { // the cure that it names
						t.Errorf("--ship: %v\n%s", err, out)
					}
					m.must("lam", "halt")
					on("h2", "umount "+m.bins)
				},
			},
			{
				name: "a full disk", hosts: "h1,h2", say: []string{"h2: the disk of", "is full", "LAM_STATE_DIR"},
				change: func() {
					on("h2", "bash -c 'mkdir -p /run/user/0-state; mount -t tmpfs -o size=8m,mode=700 tmpfs /run/user/0-state'")
				},
				undo: func() { on("h2", "bash -c 'umount /run/user/0-state; rmdir /run/user/0-state'") },
			},
			{name: "spares only", hosts: "h1", say: []string{"no host is left for ranks"}},
		} {
			t.Run(c.name, func(t *testing.T) {
				if c.change != nil {
					c.change()
				}
				spares := "0"
				if c.name == "spares only" {
					spares = "1"
				}
				out, err := m.bootHosts("-H", c.hosts, "--spares", spares)
				if err == nil {
					t.Errorf("booted:\n%s", out)
				}
				for _, s := range c.say {
					if !strings.Contains(out, s) {
						t.Errorf("no word of %q:\n%s", s, out)
					}
				}
				if spares == "0" {
					out, err = m.examine(c.hosts)
					if err == nil {
						t.Errorf("lam doctor is content")
					}
					for _, s := range c.say { // it has a column for the host
						if _, s, _ := strings.Cut(s, ": "); !strings.Contains(out, s) {
							t.Errorf("lam doctor: no word of %q:\n%s", s, out)
						}
					}
				}
				if c.undo != nil {
					c.undo()
				}
				for _, h := range []string{"h1", "h2", "h3"} {
					if left := m.left(h); left != "" {
						t.Errorf("left on %s:\n%s", h, left)
					}
				}
			})
		}
		if left, _ := filepath.Glob("/var/tmp/lamd.*"); left != nil {
			t.Errorf("left of --ship: %v", left)
		}
		if out, err := m.examine("h1,h2,h3"); err != nil || !strings.Contains(out, "is taken") {
			t.Errorf("lam doctor: %v\n%s", err, out)
		}
		if out, err := m.bootHosts("-H", "h1,h2,h3"); err != nil { // as if nothing had been
			t.Errorf("%v\n%s", err, out)
		}
	})
}
