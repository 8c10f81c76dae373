package remote

import (
	"io"
	"net"
	"net/netip"
	"testing"
)

func TestForward(t *testing.T) {
	var server, pod net.Listener
	for _, l := range []*net.Listener{&server, &pod} {
		var err error
		if *l, err = new(net.ListenConfig).Listen(t.Context(), "tcp4", "127.0.0.1:0"); err != nil {
			t.Fatal(err)
		}
		defer (*l).Close()
	}
	go func() {
		if conn, err := server.Accept(); err == nil {
			question, _ := io.ReadAll(conn)
			_, _ = conn.Write(append(question, " answered"...))
			conn.Close()
		}
	}()
	o, err := parseOptions(Options{Forward: []netip.AddrPort{netip.MustParseAddrPort(server.Addr().String())}}.Args()[1:])
	if err != nil {
		t.Fatal(err)
	}
	k := &keeper{peers: map[netip.Addr]string{netip.MustParseAddr("127.0.0.1"): "n1"}}
	go k.forward(t.Context(), pod, o.Forward[0])
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp4", pod.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, _ = io.WriteString(conn, "ping")
	_ = conn.(*net.TCPConn).CloseWrite()
	if got, err := io.ReadAll(conn); err != nil || string(got) != "ping answered" {
		t.Errorf("%q, %v", got, err)
	}
}
