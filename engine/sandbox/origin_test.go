package sandbox

import (
	"net"
	"net/netip"
	"testing"
)

func TestOriginOfThisNode(t *testing.T) {
	o, err := Here(t.Context(), "alias")
	if err != nil || !among(o.Names, "alias") || !among(o.Names, o.Hostname) {
		t.Fatalf("%+v, %v", o, err)
	}
	if moved, err := o.Arrive(t.Context()); moved || err != nil {
		t.Errorf("%+v has moved (%v)", o, err)
	}
}

func TestRedirect(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp4", "127.0.2.7:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	const onlyThere, own = 1, 2
	onBoth, first := netip.MustParseAddrPort(l.Addr().String()).Port(), []netip.Addr{netip.MustParseAddr("192.0.2.7")}
	o := Origin{Resolved: first, Addresses: first, Lost: first, Services: []uint16{onlyThere, onBoth}}
	for _, c := range []struct {
		at            string
		port          uint16
		bind, connect string
	}{
		{"192.0.2.7", own, "127.0.2.7", "127.0.2.7"},
		{"192.0.2.7", onBoth, "127.0.2.7", "127.0.2.7"},
		{"192.0.2.7", onlyThere, "127.0.2.7", "192.0.2.7"},
		{"127.0.2.7", onlyThere, "127.0.2.7", "192.0.2.7"},
		{"127.0.0.1", onlyThere, "127.0.0.1", "127.0.0.1"},
		{"192.0.2.8", own, "192.0.2.8", "192.0.2.8"},
	} {
		at := netip.AddrPortFrom(netip.MustParseAddr(c.at), c.port)
		if bind, connect := o.redirect(at, false), o.redirect(at, true); bind.Addr().String() != c.bind || connect.Addr().String() != c.connect {
			t.Errorf("%+v: binds %v, connects to %v", c, bind, connect)
		}
	}
}
