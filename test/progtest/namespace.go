package progtest

import (
	"math"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// insideEnv marks a test process that InNamespace has started.
const insideEnv = "LAM_TEST_IN_NAMESPACE"

// InNamespace runs the test again as uid 0 of a user namespace that owns a network
// namespace and a /dev/shm, and calls f there. f may do what root may do to the network
// and to processes that it starts.
func InNamespace(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	if os.Getenv(insideEnv) != "" {
		// What was inherited by accident would be part of every checkpoint.
		if err := unix.CloseRange(3, math.MaxUint32, unix.CLOSE_RANGE_CLOEXEC); err != nil {
			t.Fatal(err)
		}
		// A rollback restores all of /dev/shm: on the machine's own, it would delete other programs' files.
		if err := unix.Mount("shm", "/dev/shm", "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=1777"); err != nil {
			t.Fatal(err)
		}
		f(t)
		return
	}
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^"+t.Name()+"$", "-test.v", "-test.timeout=2m")
	cmd.Env = append(os.Environ(), insideEnv+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
		Pdeathsig:   syscall.SIGKILL,
	}
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatalf("in a namespace: %v", err)
	}
	RelaySkips(t, out)
}
