package guests

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// TestImitatedKernels runs scripts on this machine as an ordinary user, with features taken away by a seccomp filter
// that lampause knows nothing of, or by its own switch.
func TestImitatedKernels(t *testing.T) {
	tier.Engine(t)
	bin := os.Getenv("LAM_BIN")
	if bin == "" {
		bin = t.TempDir()
		if err := progtest.Programs(t.Context(), "../..", bin); err != nil {
			t.Fatal(err)
		}
	}
	path := userDir(t) // that user may not read our tree
	command(t, nil, "install", "-t", path, bin+"/lam", bin+"/lamd", bin+"/mpirun", progtest.Build(t, "testdata/churn.c"), progtest.Build(t, "testdata/oddities.c"))
	for _, c := range []struct{ script, imitated, without string }{
		{"files", "rhel8", ""},
		{"files", "rhel9", ""},
		{"files", "", "debian11"},
		{"unprotected", "", "openat2"},
		{"stored", "rhel9", ""},
		{"red-hat", "rhel8+rules", ""},
	} {
		t.Run(c.script+"/"+c.imitated+c.without, func(t *testing.T) {
			if t.Setenv(kernel.WithoutEnv, c.without); c.imitated != "" {
				sitetest.Imitate(t, strings.Split(c.imitated, "+")...)
			}
			script, err := os.ReadFile(filepath.Join("testdata", c.script+".sh"))
			if err != nil {
				t.Fatal(err)
			}
			runScript(t, path+":"+os.Getenv("PATH"), append(sitetest.Under(), "sh", "-euc", string(script))...)
		})
	}
}

// user runs the scripts in place of root.
const user = 1500

// userDir makes a directory for the user of the scripts. Its path is short enough for sockets.
func userDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "lam")
	if err == nil && os.Geteuid() == 0 {
		err = os.Chown(dir, user, user)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// runScript runs a command in a new directory, and kills what it leaves behind.
func runScript(t *testing.T, path string, argv ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = userDir(t)
	cmd.Env = append(cmd.Environ(), "PATH="+path, "HOME="+userDir(t), "LAM_RUNTIME_DIR="+userDir(t), "LAM_STATE_DIR="+userDir(t))
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Setsid: true}, 10*time.Second
	if os.Geteuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: user, Gid: user}
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		if cmd.Process != nil {
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // they may all have ended
		}
		t.Fatalf("%v\n%s", err, out)
	}
}
