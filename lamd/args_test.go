package lamd

import (
	"errors"
	"flag"
	"io"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/job"
)

func writeGoodArgs(t *testing.T) []string {
	t.Helper()
	authority, err := trust.Found()
	if err != nil {
		t.Fatal(err)
	}
	identity, err := authority.Admit("n1", netip.MustParseAddr("10.77.0.11"))
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "identity")
	if err := identity.Save(path); err != nil {
		t.Fatal(err)
	}
	return []string{
		"--node", "n1", "--addr", "10.77.0.11", "--peers", "n1=10.77.0.11,n2=10.77.0.12",
		"--runtime-dir", "/run/n1", "--state-dir", "/state/n1", "--identity", path,
	}
}

func TestParseArgs(t *testing.T) {
	goodArgs := writeGoodArgs(t)
	cfg, err := parseArgs(append([]string{"--spare", "--slots", "3", "--boot", "4", "--session", "9"}, goodArgs...), io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Node != "n1" || cfg.Addr.String() != "10.77.0.11" || len(cfg.Peers) != 2 || !cfg.Spare ||
		cfg.Slots != 3 || cfg.Boot != 4 || cfg.Session != 9 || cfg.RuntimeDir != "/run/n1" || cfg.StateDir != "/state/n1" {
		t.Errorf("%+v", cfg)
	}
	if _, err := parseArgs([]string{"-h"}, io.Discard); !errors.Is(err, flag.ErrHelp) {
		t.Errorf("help: %v", err)
	}
}

// TestMetricsAreClosed: nobody serves metrics over TCP unless asked to.
func TestMetricsAreClosed(t *testing.T) {
	goodArgs := writeGoodArgs(t)
	cfg, err := parseArgs(goodArgs, io.Discard)
	if err != nil || cfg.Metrics.IsValid() {
		t.Errorf("%v, %v", cfg.Metrics, err)
	}
	cfg, err = parseArgs(append([]string{"--metrics", "0.0.0.0:7945"}, goodArgs...), io.Discard)
	if err != nil || cfg.Metrics.String() != "0.0.0.0:7945" {
		t.Errorf("%v, %v", cfg.Metrics, err)
	}
	if _, err = parseArgs(append([]string{"--metrics", "0.0.0.0:7948", "--port", "7950"}, goodArgs...), io.Discard); err != nil {
		t.Errorf("a port that a daemon with other ones does not have: %v", err)
	}
}

func TestParseArgsRefuses(t *testing.T) {
	goodArgs := writeGoodArgs(t)
	for _, c := range []struct {
		more []string
		say  string
	}{
		{[]string{"--node", ""}, "node name"},
		{[]string{"--node", "a/b"}, "node name"},
		{[]string{"--node", "n3"}, "the identity is that of n1"},
		{[]string{"--peers", "n2=10.77.0.12"}, "own peers"},
		{[]string{"--addr", "here"}, "--addr"},
		{[]string{"--peers", "n1"}, "--peers"},
		{[]string{"--runtime-dir", "run"}, "runtime directory"},
		{[]string{"--state-dir", ""}, "state directory"},
		{[]string{"--boot", "0"}, "boot 0"},
		{[]string{"--slots", "-1"}, "slots -1"},
		{[]string{"--orphan", "-1s"}, "orphan -1s"},
		{[]string{"--slots", "many"}, "slots"},
		{[]string{"--port", "65533"}, "first of four"},
		{[]string{"--metrics", "7945"}, "7945"},
		{[]string{"--metrics", "127.0.0.1:0"}, "no port"},
		{[]string{"--metrics", "0.0.0.0:7946"}, "port 7946 for gossip"},
		{[]string{"--metrics", "0.0.0.0:7947"}, "port 7947 for the log"},
		{[]string{"--metrics", "0.0.0.0:7948"}, "port 7948 for what daemons ask"},
		{[]string{"--metrics", "0.0.0.0:7949"}, "port 7949 for the connections"},
		{[]string{"--metrics", "0.0.0.0:7952", "--port", "7950"}, "port 7952 for what daemons ask"},
		{[]string{"--identity", ""}, "no --identity"},
		{[]string{"--none"}, "none"},
		{[]string{"now"}, `"now"`},
	} {
		_, err := parseArgs(append(append([]string{}, goodArgs...), c.more...), io.Discard)
		if err == nil || !strings.Contains(err.Error(), c.say) {
			t.Errorf("%q: %v", c.more, err)
		}
	}
}

func TestParsePeers(t *testing.T) {
	for _, s := range []string{
		"", ",", "n1", "n1=", "=10.0.0.1", "n1=10.0.0.1,", "n1=10.0.0.1/8", "../x=10.0.0.1", "n1==10.0.0.1",
		"n1=10.0.0.1,n1=10.0.0.2", "n1=10.0.0.1,n2=10.0.0.1",
	} {
		if got, err := parsePeers(s); err == nil {
			t.Errorf("%q: %v", s, got)
		}
	}
	got, err := parsePeers("n1=10.0.0.1,n2=fd00::2")
	if err != nil || len(got) != 2 || got[1].Node != "n2" || got[1].Addr.String() != "fd00::2" {
		t.Errorf("%v, %v", got, err)
	}
}

func FuzzParsePeers(f *testing.F) {
	for _, s := range []string{"n1=10.0.0.1", "n1=10.0.0.1,n2=fd00::2", "n1=::1%eth0", "=,=", "n1=10.0.0.1,n1=10.0.0.1"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		got, err := parsePeers(s)
		if err != nil {
			return
		}
		if len(got) != strings.Count(s, ",")+1 {
			t.Errorf("%d nodes", len(got))
		}
		seen := map[job.NodeID]bool{}
		for _, p := range got {
			if !job.ValidNode(p.Node) || !p.Addr.IsValid() || seen[p.Node] {
				t.Errorf("%+v", p)
			}
			seen[p.Node] = true
		}
	})
}
