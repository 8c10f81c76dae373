package e2e

import (
	"net"
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/check/formattest"
)

// reader connects to servers, and reads two bytes from those whose names say that they send some. After the last gate
// it reports how each stream goes on.
const reader = `
import errno, os, socket, sys, time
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
    held[name] = s
gate("a"); gate("b")
print(*(name + ":" + rest(s) for name, s in held.items()))
`

// serve gives the one client of l what the connection's name says, and returns when it has.
func serve(t *testing.T, l net.Listener, name string) {
	if name == "waiting" {
		return
	}
	conn, err := l.Accept()
	if err != nil {
		t.Errorf("%s: %v", name, err)
		return
	}
	t.Cleanup(func() { _ = conn.Close() })
	if name != "idle" {
		_, err = conn.Write([]byte("12rest"))
	}
	if half, ok := conn.(interface{ CloseWrite() error }); ok && err == nil && name == "complete" {
		err = half.CloseWrite()
	} else if err == nil && name == "closed" {
		err = conn.Close()
	}
	if err != nil {
		t.Errorf("%s: %v", name, err)
	}
}

// readTwiceRestored runs reader against servers, and restores it from two checkpoints in turn: the second finds the
// connections as the first restore has left them. It returns the report, and what lampause said before that restore.
func (f *frontEnd) readTwiceRestored(servers map[string]net.Listener, names ...string) (report, said string) {
	line, served := []string{"/usr/bin/python3", "-c", reader}, make(chan struct{})
	for _, name := range names {
		line = append(line, name+"="+servers[name].Addr().String())
	}
	go func() {
		defer close(served)
		for _, name := range names {
			serve(f.t, servers[name], name)
		}
	}()
	f.launch(line...)
	<-served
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
	return lines[len(lines)-1], first.err.String()
}

// A stream that a server had not finished ends with an error after a restore, and never like a complete one.
func resetsUnixConnections(t *testing.T, f *frontEnd) {
	names := []string{"idle", "unread", "waiting", "packets", "complete", "closed"}
	servers := map[string]net.Listener{}
	for _, name := range names {
		network := map[bool]string{false: "unix", true: "unixpacket"}[name == "packets"]
		l, err := new(net.ListenConfig).Listen(t.Context(), network, f.dir+"/"+name)
		formattest.Must(t, err, os.Chmod(f.dir+"/"+name, 0o777))
		defer l.Close()
		servers[name] = l
	}
	report, said := f.readTwiceRestored(servers, names...)
	if want := "idle:ECONNRESET unread:ECONNRESET waiting:ECONNRESET packets:ECONNRESET complete:rest. closed:rest."; report != want {
		t.Errorf("got  %s\nwant %s", report, want)
	}
	for i, name := range names {
		if got, want := strings.Count(said, f.dir+"/"+name+`" leads outside`), map[bool]int{true: 1}[i < 4]; got != want {
			t.Errorf("%s is named %d times, want %d:\n%s", name, got, want, said)
		}
	}
}
