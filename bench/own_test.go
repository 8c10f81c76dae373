package bench

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/test/tier"
)

// TestPlainNodes runs a kernel of every MPI between two network namespaces and sees
// that the ranks are on nodes of their own.
func TestPlainNodes(t *testing.T) {
	tier.Cluster(t)
	for _, tool := range []string{"ip", "unshare"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("needs %s: %v", tool, err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	probe := exec.CommandContext(ctx, "unshare", "-Urnmpf", "--mount-proc", "mount", "-t", "sysfs", "sysfs", "/mnt")
	if out, err := probe.CombinedOutput(); err != nil {
		t.Skipf("the kernel does not let this user make such namespaces: %v: %s", err, out)
	}
	for _, l := range libraries() {
		t.Run(l.Name, func(t *testing.T) {
			if _, err := l.compiler(ctx); err != nil {
				t.Skip(err)
			}
			dir := t.TempDir()
			if err := l.Build(ctx, dir, "cg.S"); err != nil {
				t.Fatal(err)
			}
			o, err := l.OnPlainNodes(ctx, 2, filepath.Join(dir, "cg.S"))
			if err != nil || !strings.Contains(o.Stdout, "2 ranks") || !strings.Contains(o.Stdout, "VERIFICATION SUCCESSFUL") {
				t.Fatalf("%v\n%s%s", err, o.Stdout, o.Stderr)
			}
			o, err = l.OnPlainNodes(ctx, 2, "cat", "/sys/class/net/eth0/address")
			if macs := strings.Fields(o.Stdout); err != nil || len(macs) != 2 || macs[0] == macs[1] {
				t.Errorf("%v: hardware addresses %q: want one per node", err, macs)
			}
		})
	}
}

// TestUntilToldEndsAHang: a program that has said its last line and does not
// end is no failure; one that says nothing is.
func TestUntilToldEndsAHang(t *testing.T) {
	script := func(text string) func(context.Context) *exec.Cmd {
		return func(ctx context.Context) *exec.Cmd {
			cmd := command(ctx, nil, "/bin/sh", "-c", text)
			cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
			return cmd
		}
	}
	o, err := untilTold(t.Context(), script("echo '# time 1.5 s'; exec /bin/sleep 600"))
	if v, ok := o.Seconds(); err != nil || !ok || v != 1.5 {
		t.Errorf("%+v, %v", o, err)
	}
	if o, err := untilTold(t.Context(), script("echo '# time 1.5 s'; exit 3")); err == nil {
		t.Errorf("%+v", o)
	}
}
