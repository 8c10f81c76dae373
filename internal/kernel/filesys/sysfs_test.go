package filesys

import (
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/progtest"
)

// A fresh sysfs lists the namespace's links, and what was mounted below /sys is still there.
func TestMountSysfs(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		shell := func(script string) string {
			out, err := exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput()
			if err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			return string(out)
		}
		for _, dir := range []string{"/sys/module", "/sys/module/inner"} {
			if err := unix.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
				t.Fatal(err)
			}
			shell("mkdir " + dir + "/inner")
		}
		const look = "stat -f -c %T /sys/fs/cgroup /sys/module/inner/inner; "
		want := shell(look + `sed -n 's/^ *\([^:]*\):.*/\1/p' /proc/net/dev | sort`)
		if err := MountSysfs(); err != nil {
			t.Fatal(err)
		}
		if got := shell(look + `find /sys/class/net -type l -printf '%f\n' | sort`); got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
	})
}
