package sitetest

import (
	"bytes"
	_ "embed" // the program's source
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/kernel"
)

//go:embed files/imitate.c
var imitateSource []byte

// underEnv holds the words of Under.
const underEnv = "LAM_TEST_UNDER"

// Imitate makes the rest of a test run at a site that lacks something: rhel8, rhel9, nonet (no network namespaces), or
// several of these. Calls are refused by a seccomp filter that lampause knows nothing of. Fields of /proc and the like
// are hidden by its own switch. For tests without file rollback, "rules" adds what a filter alone cannot imitate of rhel8.
func Imitate(t *testing.T, lacks ...string) {
	t.Helper()
	dir, err := os.MkdirTemp(os.Getenv("LAM_TEST_FIXTURES"), "imitate")
	if err == nil {
		t.Cleanup(func() { _ = os.RemoveAll(dir) })
		err = os.Chmod(dir, 0o755) //nolint:gosec // other users run the program
	}
	if err != nil {
		t.Fatal(err)
	}
	gcc := exec.CommandContext(t.Context(), "gcc", "-o", dir+"/imitate", "-x", "c", "-")
	gcc.Stdin = bytes.NewReader(imitateSource)
	if out, err := gcc.CombinedOutput(); err != nil {
		t.Fatalf("gcc: %v\n%s", err, out)
	}
	t.Setenv(underEnv, dir+"/imitate "+strings.Join(lacks, ","))
	var hidden []string
	for _, preset := range kernel.Presets() {
		for _, f := range []kernel.Feature{
			kernel.SeccompCount, kernel.FDInfoInode, kernel.EventfdSemaphore, kernel.IPCNextID, kernel.StatxMountID,
			kernel.PtraceSavedMask, kernel.PtraceRseq, kernel.TCPRTOMax, kernel.LocalPortRange,
		} {
			if slices.Contains(lacks, preset.Name) && preset.Lacks(f) {
				hidden = append(hidden, string(f))
			}
		}
	}
	if len(hidden) > 0 {
		t.Setenv(kernel.WithoutEnv, strings.Join(hidden, ","))
	}
}

// Under returns the words that start a command under the filter of Imitate; none without it.
func Under() []string { return strings.Fields(os.Getenv(underEnv)) }

// WithImitation adds what Imitate has put into the environment to that of a command which inherits nothing.
func WithImitation(env ...string) []string { return kernel.PassWithout(env...) }
