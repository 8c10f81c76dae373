package hosts

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/job"
)

// A list of hosts that are to come back may name all of them.
func TestPassOver(t *testing.T) {
	var said []string
	b := newBoot(Options{Hosts: []hostfile.Entry{{Host: "h1"}, {Host: "h2"}, {Host: "h5"}}, Say: func(s string) { said = append(said, s) }})
	b.hosts = append(b.hosts, &host{entry: hostfile.Entry{Host: "h1"}, runs: true}, &host{entry: hostfile.Entry{Host: "h3"}, runs: true})
	if err := b.passOver(); err != nil || len(said) != 1 || len(b.hosts) != 4 || b.hosts[0].entry.Host != "h2" || !b.hosts[2].runs {
		t.Errorf("%v, %q, %d hosts", err, said, len(b.hosts))
	}
	b.hosts = []*host{{entry: hostfile.Entry{Host: "h1"}}, {entry: hostfile.Entry{Host: "h1"}, runs: true}}
	if err := b.passOver(); err == nil {
		t.Error("there is nothing to do")
	}
}

// What admits hosts to a cluster is kept for its user alone, until the cluster has ended on
// all its hosts.
func TestRolls(t *testing.T) {
	t.Setenv("LAM_STATE_DIR", filepath.Join(t.TempDir(), "state"))
	saved := map[string]*roll{}
	for _, hosts := range [][]job.NodeID{{"h1", "h2"}, {"h3"}} {
		authority, err := trust.Found()
		if err != nil {
			t.Fatal(err)
		}
		r := &roll{Authority: authority, Version: "v1", Options: []string{"--port", "7950"}}
		for _, h := range hosts {
			r.enter(h, netip.MustParseAddr("10.0.0.1"))
			r.enter(h, netip.MustParseAddr("10.0.0.2")) // has another address now
		}
		if err := r.save(Options{}); err != nil {
			t.Fatal(err)
		}
		saved[filepath.Join(os.Getenv("LAM_STATE_DIR"), "authority-"+authority.Cluster+".json")] = r
	}
	got, err := rolls(Options{})
	if diff := cmp.Diff(saved, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" || err != nil {
		t.Errorf("%v\n%s", err, diff)
	}
	for file, r := range got {
		if fi, err := os.Stat(file); err != nil || fi.Mode() != 0o600 {
			t.Errorf("%v, %v", fi, err)
		}
		if len(r.Hosts) != len(r.names()) || r.Hosts[0].Addr != netip.MustParseAddr("10.0.0.2") {
			t.Errorf("%+v", r.Hosts)
		}
	}
	if err := forgetRolls(Options{}, newBoot(Options{Hosts: []hostfile.Entry{{Host: "h3"}, {Host: "h1"}}}).hosts); err != nil {
		t.Error(err)
	}
	if got, err = rolls(Options{}); err != nil || len(got) != 1 {
		t.Errorf("h2 still runs: %v, %v", got, err)
	}
	for file := range got {
		if err := os.WriteFile(file, []byte("{}"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := rolls(Options{}); err == nil {
		t.Error("a damaged one was taken")
	}
}

// Hosts of all clusters that were booted here are asked at a time: those of an old one may be
// gone, and hold up nobody.
func TestFindAmongOldClusters(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("LAM_STATE_DIR", filepath.Join(dir, "state"))
	o := Options{Hosts: []hostfile.Entry{{Host: "new"}}, Version: "v1", Lamd: "lamd", Launcher: []string{filepath.Join(dir, "launcher")}}
	lives := ""
	for _, h := range []job.NodeID{"scrapped", "alive"} {
		authority, err := trust.Found()
		if err != nil {
			t.Fatal(err)
		}
		r := &roll{Authority: authority, Version: "v1"}
		r.enter(h, netip.MustParseAddr("10.0.0.1"))
		if err := r.save(o); err != nil {
			t.Fatal(err)
		}
		lives = authority.Cluster
	}
	script := "#!/bin/sh\ncd " + dir + "\n: > asked-$1\n" + // no host answers before both were asked
		"while [ ! -e asked-alive ] || [ ! -e asked-scrapped ]; do sleep 0.02; done\n" +
		"[ $1 = alive ] || exit 255\n" +
		`echo '{"lam":1,"out":{"cluster":"` + lives + `"}}'` + "\nexec cat > /dev/null\n"
	if err := os.WriteFile(o.Launcher[0], []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	b := newBoot(o)
	defer b.close()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := b.find(ctx); err != nil || b.roll.Authority.Cluster != lives {
		t.Fatal(err)
	}
}
