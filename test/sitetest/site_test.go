package sitetest

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"testing"

	"github.com/lampause/lampause/test/tier"
)

func TestHost(t *testing.T) {
	tier.Site(t)
	if os.Getuid() != 0 {
		t.Skip("only root can become the site's user")
	}
	dir, err := os.MkdirTemp("", "site")
	if err != nil {
		t.Fatal(err)
	}
	s := New(t, dir)
	export := s.NewExport(t)
	if err := os.WriteFile(export.Source+"/data", nil, 0o644); err != nil {
		t.Fatal(err)
	}
	const program = `$| = 1; system "id; id -Gn tester; test -e /sys/class/net/eth0 || echo no eth0";
		do { print scalar getpwuid($<), -e "$ARGV[0]/data" ? " mounted\n" : "\n" } while <STDIN>`
	args := slices.Concat([]string{"--mount", "--net", s.HostScript()}, s.AsUser(), []string{"perl", "-e", program, export.Path})
	cmd := exec.CommandContext(t.Context(), "unshare", args...)
	cmd.Stderr = t.Output()
	in, _ := cmd.StdinPipe() // Start fails if these do
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // killed
	lines := bufio.NewScanner(out)
	expect := func(all ...string) {
		t.Helper()
		for _, want := range all {
			if !lines.Scan() || lines.Text() != want {
				t.Fatalf("got %q, want %q", lines.Text(), want)
			}
		}
	}
	expect("uid=1500(tester) gid=1500(tester) groups=1500(tester),1600(project)", "tester project", "no eth0", "tester")
	if s.CloseIdle() == 0 {
		t.Error("the client did not keep its connection")
	}
	export.Mount(t, cmd.Process.Pid)
	fmt.Fprintln(in)
	expect("tester mounted")
	if _, err := os.Stat(export.Path + "/data"); err == nil {
		t.Error("the host's mount shows on the machine")
	}
}

func TestSessionsDiffer(t *testing.T) {
	s, err := create(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	first, second := s.NewSession(t, s.UID, 1), s.NewSession(t, s.UID, 1)
	if first.TmpDir == second.TmpDir || runtime.NumCPU() > 1 && first.CPUs == second.CPUs {
		t.Errorf("%+v, then %+v", first, second)
	}
	first.End(t)
	if _, err := os.Stat(first.TmpDir); err == nil {
		t.Error("$TMPDIR outlives its session")
	}
}
