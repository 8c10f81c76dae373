package trust_test

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/job"
)

func found(t *testing.T) *trust.Authority {
	t.Helper()
	a, err := trust.Found()
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func admit(t *testing.T, a *trust.Authority, node job.NodeID, addr string) *trust.Identity {
	t.Helper()
	i, err := a.Admit(node, netip.MustParseAddr(addr))
	if err != nil {
		t.Fatal(err)
	}
	return i
}

// serve echoes what clients send on the loopback address as the daemon of id.
func serve(t *testing.T, id *trust.Identity) (address string) {
	t.Helper()
	raw, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ln, err := id.Listen(raw)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			_, _ = io.Copy(c, c)
			_ = c.Close()
		}
	}()
	t.Cleanup(func() { _ = ln.Close(); <-done })
	return raw.Addr().String()
}

// talk sends a few bytes and wants them back.
func talk(t *testing.T, id *trust.Identity, address string, want job.NodeID) error {
	t.Helper()
	c, err := id.Dial(t.Context(), &net.Dialer{Timeout: 10 * time.Second}, address, want)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	if _, err := io.WriteString(c, "hello"); err != nil {
		return err
	}
	_, err = io.ReadFull(c, make([]byte, 5))
	return err
}

// TestWhoIsLetIn: both ends have to be of the cluster, and the server the one that was
// called.
func TestWhoIsLetIn(t *testing.T) {
	ours, others := found(t), found(t)
	me := admit(t, ours, "n1", "10.0.0.1")
	for name, c := range map[string]struct {
		server, client *trust.Identity
		want           job.NodeID
		stranger       bool // the client finds out who the server is
		bad            bool
	}{
		"member":               {server: admit(t, ours, "n2", "127.0.0.1"), client: me, want: "n2"},
		"any member":           {server: admit(t, ours, "n2", "127.0.0.1"), client: me},
		"another node":         {server: admit(t, ours, "n3", "127.0.0.1"), client: me, want: "n2", stranger: true},
		"of another address":   {server: admit(t, ours, "n2", "127.0.0.2"), client: me, want: "n2", stranger: true},
		"server of others":     {server: admit(t, others, "n2", "127.0.0.1"), client: me, want: "n2", stranger: true},
		"client without proof": {server: admit(t, ours, "n2", "127.0.0.1"), want: "n2", bad: true},
		"network of our own":   {want: "n2"},
	} {
		err := talk(t, c.client, serve(t, c.server), c.want)
		if (err != nil) != (c.bad || c.stranger) || errors.Is(err, trust.ErrStranger) != c.stranger {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestAStrangerIsTurnedAway: someone who has the names and the certificate of the
// authority, which every connection shows, but no key of a member.
func TestAStrangerIsTurnedAway(t *testing.T) {
	ours := found(t)
	address := serve(t, admit(t, ours, "n2", "127.0.0.1"))
	forged := found(t)
	forged.Cluster = ours.Cluster
	liar := admit(t, forged, "n1", "10.0.0.1")
	liar.Authority = ours.Cert // takes our server for what it is
	if err := talk(t, liar, address, "n2"); err == nil {
		t.Error("let in")
	}
	if err := talk(t, admit(t, ours, "n1", "10.0.0.1"), address, "n2"); err != nil {
		t.Errorf("a member afterwards: %v", err)
	}
}

func TestIdentityOnDisk(t *testing.T) {
	id := admit(t, found(t), "n1", "10.0.0.1")
	path := filepath.Join(t.TempDir(), "identity")
	if err := id.Save(path); err != nil {
		t.Fatal(err)
	}
	back, err := trust.Load(path)
	if err != nil || !reflect.DeepEqual(back, id) {
		t.Errorf("%+v, %v", back, err)
	}
	if err := os.Chmod(path, 0o640); err != nil {
		t.Fatal(err)
	}
	if _, err := trust.Load(path); err == nil || !strings.Contains(err.Error(), "others can read it") {
		t.Errorf("readable by a group: %v", err)
	}
	for _, damaged := range []string{"", "{}", `{"node":"n1"}`} {
		if err := os.WriteFile(path, []byte(damaged), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(path, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := trust.Load(path); err == nil {
			t.Errorf("%q is no identity", damaged)
		}
	}
}
