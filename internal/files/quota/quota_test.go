package quota

import (
	"encoding/binary"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lampause/lampause/test/faketime"
)

func TestLimitOf(t *testing.T) {
	const week = 7 * 24 * time.Hour
	for name, c := range map[string]struct {
		hard, soft, used int64
		grace            time.Duration
		want             Limit
	}{
		"none":                 {0, 0, 5, 0, None()},
		"below both":           {100, 50, 40, 0, Limit{60, 100}},
		"in the time of grace": {100, 50, 60, week, Limit{40, 100}},
		"at its end":           {100, 50, 60, time.Minute, Limit{0, 50}},
		"only a soft one":      {0, 50, 60, -week, Limit{0, 50}},
		"lowered":              {100, 0, 120, 0, Limit{0, 100}},
	} {
		if got := limitOf(c.hard, c.soft, c.used, c.grace); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// fileServer is a portmapper and an rquotad on one port. The real ones are asked by
// test/e2e/nfs.sh.
type fileServer struct {
	versions uint32 // of rquota, up to this one
	path     string // that has quotas
	deaf     int    // to as many calls
}

func (s fileServer) serve(t *testing.T) (port uint16) {
	c, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	port = c.LocalAddr().(*net.UDPAddr).AddrPort().Port()
	var wg sync.WaitGroup
	t.Cleanup(func() {
		_ = c.Close()
		wg.Wait()
	})
	wg.Go(func() {
		for buf := make([]byte, 1024); ; s.deaf-- {
			n, from, err := c.ReadFrom(buf)
			if err != nil {
				return
			}
			if s.deaf <= 0 {
				_, _ = c.WriteTo(s.answer(buf[:n], uint32(port)), from)
			}
		}
	})
	return port
}

func (s fileServer) answer(call []byte, port uint32) []byte {
	next := func() (w uint32) {
		w, call = binary.BigEndian.Uint32(call), call[4:]
		return w
	}
	text := func() (s string) {
		n := next()
		s, call = string(call[:n]), call[(n+3)/4*4:]
		return s
	}
	id, _, _, program, version, _ := next(), next(), next(), next(), next(), next()
	_, _, _, _ = next(), text(), next(), text() // who calls, and the verifier
	reply := words(nil, id, 1, 0, 0, 0, 0)
	if program == 100000 {
		if next() != 100011 || next() > s.versions {
			port = 0
		}
		return words(reply, port)
	}
	path, who := text(), owner{}
	if version == 2 {
		who.kind = next()
	}
	switch who.id = next(); {
	case path == s.path && who == owner{user, 1000}:
		return words(reply, 1, 1024, 1, 100, 0, 40, 0, 0, 7, 0, 0)
	case path == s.path && who == owner{group, 50}:
		return words(reply, 1, 1024, 1, 1000, 0, 40, 20, 0, 17, 0, 0)
	}
	return words(reply, 2)
}

func TestServer(t *testing.T) {
	users, both := Room{Limit{60 << 10, 100 << 10}, None()}, Room{Limit{60 << 10, 100 << 10}, Limit{3, 20}}
	for name, c := range map[string]struct {
		kind   string
		server fileServer
		want   Room
		err    string
	}{
		"Linux":                 {"nfs", fileServer{versions: 2, path: "/export/home"}, both, ""},
		"below a root of NFS 4": {"nfs4", fileServer{versions: 2, path: "export/home"}, both, ""},
		"no such root":          {"nfs4", fileServer{versions: 2, path: "/export/home"}, both, ""},
		"only users":            {"nfs", fileServer{versions: 1, path: "/export/home"}, users, ""},
		"a call is lost":        {"nfs", fileServer{versions: 2, path: "/export/home", deaf: 1}, both, ""},
		"no quota":              {"nfs4", fileServer{versions: 2}, Unlimited(), ""},
		"no rquotad":            {"nfs", fileServer{}, Unlimited(), "the server 127.0.0.1 does not tell (rquotad does not run)"},
		"a firewall":            {"nfs", fileServer{deaf: tries}, Unlimited(), "timeout"},
	} {
		t.Run(name, func(t *testing.T) {
			m, port := Mount{c.kind, "files:/export/home", "rw,mountaddr=192.0.2.1,addr=127.0.0.1"}, c.server.serve(t)
			q := New(-1, m, 1000, 50)
			q.find = func() (asker, error) { return findServer(m, port, q.owners[0]) }
			q.Find()
			if got, err := q.Left(); got != c.want || (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
				t.Errorf("%v, %v; want %v, %s", got, err, c.want, c.err)
			}
		})
	}
}

// TestHowOftenItAsks: always near the limit, seldom far from it, and nobody waits twice for a
// server that is gone.
func TestHowOftenItAsks(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var gone error
		room, asked := Room{Limit{1 << 30, 1 << 40}, None()}, 0
		ask := func(owner) (Room, error) { asked++; return room, gone }
		q := &Quota{owners: []owner{{}}, find: func() (asker, error) {
			if gone != nil {
				return nil, gone
			}
			return ask, nil
		}}
		minute := func(want int) {
			t.Helper()
			asked = 0
			for range 60 {
				q.Find()
				if _, err := q.Left(); err != gone {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}
			if asked != want {
				t.Errorf("asked %d times, want %d", asked, want)
			}
		}
		minute(60)
		room.Bytes.Free = 1 << 40
		minute(1)
		gone = errors.New("gone")
		minute(1)
		time.Sleep(rest)
		gone = nil
		minute(1)
	})
}

func FuzzReply(f *testing.F) {
	f.Add(words(nil, 7, 1, 0, 0, 0, 0, 1, 1024, 1, 100, 0, 40, 0, 0, 7, 0, 0))
	f.Fuzz(func(t *testing.T, reply []byte) {
		if answer, err := result(reply, 7); err == nil {
			if r, _ := roomOf(answer, owner{}); r.Bytes.Free < 0 || r.Files.Free < 0 {
				t.Errorf("%v", r)
			}
		}
	})
}
