package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// fourHosts boots three hosts and a spare.
func fourHosts(t *testing.T, u user, flags ...string) *machines {
	t.Helper()
	m := switchOn(t, u, 4)
	if out, err := m.bootHosts(append(flags, "-H", "h1,h2,h3,h4", "--spares", "1")...); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return m
}

func (m *machines) startOnThree(prog []string) *run {
	return m.start(10*time.Minute, mpirunArgs([]string{"-n", "3", "-ppn", "1", "--ckpt-interval", "500ms"}, prog)...)
}

// A job goes on untouched while a stranger tries every port of the hosts, and while all
// daemons are restarted, one after the other.
func TestStrangerAndRollingRestart(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		const id = job.ID(2)
		prog := program(1200)
		m := fourHosts(t, u)
		want := m.reference(3, 1, prog)
		r := m.startOnThree(prog)
		m.awaitEpoch(id, 0)
		for n := 1; n <= 4; n++ {
			m.besiege(n)
		}
		for _, h := range []string{"h1", "h2", "h3", "h4"} {
			const restart = `old=$(pgrep -f "^[^ ]* run --node"); kill $old; while kill -0 $old 2>/dev/null; do sleep 0.05; done`
			m.do("nsenter --target $(cat $dir/%s.pid) --pid --mount bash -c '%s'", h, restart)
			m.host = h // its next daemon answers
			m.awaitEpoch(id, m.awaitEpoch(id, 0))
		}
		m.host = "h1"
		if code, got := r.wait(); code != 0 || got != want {
			t.Errorf("exit code %d, output\n%s\nwant\n%s\nstderr\n%s", code, got, want, r.err.String())
		}
		m.must("lam", "halt", "--purge")
	})
}

// besiege is somebody on the network of the hosts who is no member. He asks every TCP and UDP
// port of host n to halt the cluster, bare and with a certificate that he made himself.
func (m *machines) besiege(n int) {
	m.t.Helper()
	m.do("nsenter --target $(cat $dir/h%d.pid) --net ss -Hltunp >%s/ports; echo $wires >%[2]s/wires", n, m.dir)
	ports, err := os.ReadFile(m.dir + "/ports")
	wires, err2 := os.ReadFile(m.dir + "/wires")
	if err := errors.Join(err, err2); err != nil {
		m.t.Fatal(err)
	}
	forged := forgedIdentity(m.t)
	tried, supervisorMayListen := 0, m.u.cred != nil
	for line := range strings.Lines(string(ports)) {
		f := strings.Fields(line) // tcp LISTEN 0 128 0.0.0.0:22 0.0.0.0:*
		port := f[4][strings.LastIndex(f[4], ":")+1:]
		if port == "22" {
			continue
		}
		ofRank := m.u.cred != nil && strings.Contains(line, `"`+program(0)[0]+`"`) // a user's ranks are in the hosts' network
		if ofRank && strings.HasPrefix(f[4], "127.") {
			continue
		}
		if !ofRank && !slices.Contains([]string{"7946", "7947", "7948", "7949"}, port) {
			if !supervisorMayListen || f[0] != "tcp" {
				m.t.Errorf("h%d listens where docs/admin.md does not say: %s", n, line)
			}
			supervisorMayListen = false // it has one port, by which other pods test the network
		}
		for _, as := range []*tls.Config{nil, forged} {
			if as != nil && f[0] == "udp" {
				continue
			}
			conn, err := dialFrom(m.t, strings.TrimSpace(string(wires)), f[0], fmt.Sprintf("10.50.0.%d:%s", n, port))
			if ofRank && errors.Is(err, unix.ECONNRESET) { // the supervisor has turned him away already
				continue
			}
			formattest.Must(m.t, err)
			if said := demandHalt(conn, as); said != "" {
				m.t.Errorf("h%d, %s port %s, told a stranger %q", n, f[0], port, said)
			}
			tried++
		}
	}
	if tried < 7 {
		m.t.Errorf("ports of h%d:\n%s", n, ports)
	}
}

// forgedIdentity is h1 as another authority vouches for it.
func forgedIdentity(t *testing.T) *tls.Config {
	t.Helper()
	authority, err := trust.Found()
	if err != nil {
		t.Fatal(err)
	}
	id, err := authority.Admit("h1", netip.MustParseAddr("10.50.0.250"))
	if err != nil {
		t.Fatal(err)
	}
	key, err := x509.ParsePKCS8PrivateKey(id.Key)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Config{
		InsecureSkipVerify: true, //nolint:gosec // he talks to anybody
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &tls.Certificate{Certificate: [][]byte{id.Cert}, PrivateKey: key}, nil
		},
	}
}

// dialFrom connects from the network namespace of a process.
func dialFrom(t *testing.T, pid, network, address string) (conn net.Conn, _ error) {
	t.Helper()
	ns, err := os.Open("/proc/" + pid + "/ns/net")
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // for ever: the thread ends with the goroutine
		err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			conn, err = (&net.Dialer{Timeout: 10 * time.Second}).DialContext(t.Context(), network, address)
		}
		done <- err
	}()
	err = <-done
	return conn, err
}

// demandHalt returns what the other end says, apart from a refusal.
func demandHalt(conn net.Conn, as *tls.Config) string {
	if as != nil {
		conn = tls.Client(conn, as)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(300 * time.Millisecond)) // silence is an answer, too
	_, _ = io.WriteString(conn, "POST /v1/halt HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}")
	said, _ := io.ReadAll(conn)
	const alert = 21 // of TLS
	if len(said) > 0 && said[0] == alert || strings.Contains(string(said), "HTTP request to an HTTPS server") {
		return ""
	}
	return string(said)
}

// Hosts lose their power at random moments, two for each job, and come back with lam grow. h1
// stays: mpirun runs there. LAM_HOST_LOSSES says how many.
func TestHostsLoseTheirPower(t *testing.T) {
	tier.Site(t)
	losses, _ := strconv.Atoi(os.Getenv("LAM_HOST_LOSSES"))
	if losses == 0 {
		t.Skip("takes minutes: LAM_HOST_LOSSES=50 runs it; TestHosts has one loss")
	}
	asUsers(t, func(t *testing.T, u user) {
		prog := program(700)
		m := fourHosts(t, u)
		want := m.reference(3, 1, prog)
		for id, lost := job.ID(2), 0; lost < losses; id++ {
			r := m.startOnThree(prog)
			for range min(2, losses-lost) {
				m.awaitEpoch(id, m.awaitEpoch(id, 0))
				time.Sleep(rand.N(time.Second)) //nolint:gosec // any moment
				m.cycle(2 + rand.N(3))          //nolint:gosec // any host
				lost++
			}
			if code, got := r.wait(); code != 0 || got != want {
				t.Fatalf("job %d: exit code %d, output\n%s\nwant\n%s\nstderr\n%s", id, code, got, want, r.err.String())
			}
			t.Logf("job %d: %d recoveries; %d losses so far", id, m.job(id).Recoveries, lost)
		}
		m.must("lam", "halt", "--purge")
	})
}

// cycle takes the power of host n, and brings it back once the cluster has given it up.
func (m *machines) cycle(n int) {
	m.t.Helper()
	m.do("fail h%d", n)
	m.await(time.Minute, "its death", func() bool { return strings.Contains(m.must("lam", "nodes"), " dead ") })
	m.do("machine h%d %[1]d", n)
	m.must("lam", "grow", "--launcher", m.launcher, fmt.Sprintf("h%d", n))
}
