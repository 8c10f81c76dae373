package e2e

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/sitetest"
)

// servers listens at a host, or in a directory, once for each further argument, and prints the addresses. It treats each
// client as the name of its server says.
const servers = `
import signal, socket, sys
place, listeners, held = sys.argv[1], {}, []
for name in sys.argv[2:]:
    if place.startswith("/"):
        l = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET if name == "packets" else socket.SOCK_STREAM)
        l.bind(place + "/" + name); l.listen(); print(name + "=" + l.getsockname())
    else:
        l = socket.create_server((place, 0)); print("%s=%s:%d" % (name, *l.getsockname()))
    listeners[name] = l
print("listening", flush=True)
for name, l in listeners.items():
    if name == "waiting": continue
    c = l.accept()[0]; held.append(c)
    if name != "idle": c.sendall(b"12rest")
    if name == "complete": c.shutdown(socket.SHUT_WR)
    if name == "closed": c.close()
signal.pause()
`

// reader connects to servers, and reads two bytes from those whose names say that they send some. After the last gate
// it reports how each stream goes on.
const reader = `
import errno, os, select, socket, sys, time
def gate(name):
    print("at", name, flush=True)
    while not os.path.exists(os.environ["HOME"] + "/" + name): time.sleep(0.05)
def rest(s):
    got = b""
    try:
        while more := s.recv(100): got += more
        return got.decode() + "."
    except OSError as e:
        return errno.errorcode[e.errno]
held = {}
for name, address in (a.split("=") for a in sys.argv[1:]):
    if address.startswith("/"):
        s = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET if name == "packets" else socket.SOCK_STREAM)
        s.connect(address)
    else:
        s = socket.create_connection(address.rsplit(":", 1))
    if name in ("unread", "complete", "closed", "packets"): s.recv(2)
    if name in ("complete", "closed"): # the end of the stream has arrived
        end = select.poll(); end.register(s, select.POLLRDHUP); end.poll()
    held[name] = s
gate("a"); gate("b")
print(*(name + ":" + rest(s) for name, s in held.items()))
`

// readTwiceRestored runs reader against servers at a place, and restores it from two checkpoints in turn: the second
// finds the connections as the first restore has left them. It returns the addresses, the report, and what lampause
// said in the first run.
func (f *frontEnd) readTwiceRestored(place string, names ...string) (addresses []string, report, said string) {
	server := f.startCommand(3*time.Minute, "/usr/bin/python3", slices.Concat([]string{"-c", servers, place}, names)...)
	defer func() { _ = server.cmd.Process.Kill(); server.wait() }()
	server.awaitText("listening")
	line := []string{"/usr/bin/python3", "-c", reader}
	for _, word := range strings.Fields(server.out.String())[:len(names)] {
		_, address, _ := strings.Cut(word, "=")
		line, addresses = append(line, word), append(addresses, address)
	}
	f.launch(line...)
	f.checkpoint()
	first := f.run
	if !f.batch {
		f.checkpoint()
		f.loseNode(1, 0)
	}
	f.pass("a")
	f.submit()
	f.run.awaitText("at b")
	f.checkpoint()
	if !f.batch {
		f.must("lam", "drain", string(f.nodeOf(1, 0)))
	}
	f.pass("b")
	f.submit()
	lines := strings.Split(strings.TrimSpace(f.run.endsWith(0)), "\n")
	return addresses, lines[len(lines)-1], first.err.String()
}

// A stream that a server had not finished ends with an error after a restore, and never like a complete one.
func resetsUnixConnections(t *testing.T, f *frontEnd) {
	addresses, report, said := f.readTwiceRestored(f.dir, "idle", "unread", "waiting", "packets", "complete", "closed")
	if want := "idle:ECONNRESET unread:ECONNRESET waiting:ECONNRESET packets:ECONNRESET complete:rest. closed:rest."; report != want {
		t.Errorf("got  %s\nwant %s", report, want)
	}
	for i, name := range addresses {
		if got, want := strings.Count(said, name+`" leads outside`), map[bool]int{true: 1}[i < 4]; got != want {
			t.Errorf("%s is named %d times, want %d:\n%s", name, got, want, said)
		}
	}
}

// The same holds for TCP. One that the server has closed is restored while the server still listens.
func resetsTCPConnections(t *testing.T, f *frontEnd) {
	host := "127.0.0.1"
	if !f.batch { // pods do not reach the loopback device of their host
		if host = sitetest.LoginAddr; !site.HasLogin() {
			t.Skip("only root can make the hosts of a site")
		}
		if f.command(time.Minute, "/bin/sh", "-c", ": <>/dev/net/tun").Run() != nil {
			t.Skip("the user may not open /dev/net/tun")
		}
	}
	addresses, report, said := f.readTwiceRestored(host, "idle", "unread", "waiting", "complete", "closed")
	if want := "idle:ECONNRESET unread:ECONNRESET waiting:ECONNRESET complete:rest. closed:rest."; report != want {
		t.Errorf("got  %s\nwant %s", report, want)
	}
	named := 0 // mpirun names one connection for each host
	for _, address := range addresses {
		named += strings.Count(said, address)
	}
	if want := map[bool]int{true: 3, false: 1}[f.batch]; named != want {
		t.Errorf("%d connections are named, want %d:\n%s", named, want, said)
	}
}
