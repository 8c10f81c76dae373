package carry_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// batchShell runs a script under lam batch. Its function gate waits for the file "open" in bin.
func batchShell(t *testing.T, bin, dir, script string) *exec.Cmd {
	t.Helper()
	const gate = `gate() { : >waits; until [ -e "$0/open" ]; do sleep 0.05; done; echo gate; }; `
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, filepath.Join(bin, "lam"), "batch", "--lam-quiet", "bash", "-c", gate+script, bin)
	cmd.Dir = dir
	return cmd
}

// stopAndResume stores a script at its gate, and returns what the pipes of its second run get.
func stopAndResume(t *testing.T, bin, dir, script string) (stdout, stderr string) {
	t.Helper()
	var out, errs strings.Builder
	cmd := batchShell(t, bin, dir, script)
	cmd.Stdout, cmd.Stderr = &out, &errs
	formattest.Must(t, os.RemoveAll(bin+"/open"), cmd.Start())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range wait.Ticks(ctx, 10*time.Millisecond) {
		if _, err := os.Stat(dir + "/waits"); err == nil {
			break
		}
	}
	formattest.Must(t, cmd.Process.Signal(unix.SIGTERM))
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() != job.ExitCheckpoint {
		t.Fatalf("%v\n%s", err, &errs)
	}
	out.Reset()
	errs.Reset()
	cmd = batchShell(t, bin, dir, script)
	cmd.Stdout, cmd.Stderr = &out, &errs
	formattest.Must(t, os.WriteFile(bin+"/open", nil, 0o600))
	if err := cmd.Run(); err != nil {
		t.Fatalf("%v\n%s", err, &errs)
	}
	for line := range strings.Lines(errs.String()) {
		if !strings.HasPrefix(line, "lam: ") {
			stderr += line
		}
	}
	return out.String(), stderr
}

// TestRedirectionsOfPipes: a script that has moved its standard streams finds them so after a restart.
func TestRedirectionsOfPipes(t *testing.T) {
	tier.Engine(t)
	bin := t.TempDir()
	install(t, bin)
	for script, want := range map[string][2]string{
		"exec 2>&1; gate; echo two >&2":               {"gate\ntwo\n", ""},
		"exec >&2; gate; echo two >&2":                {"", "gate\ntwo\n"},
		"exec 3>&1 >&2 2>&3 3>&-; gate; echo two >&2": {"two\n", "gate\n"},
		"exec 3>&1 >/dev/null; gate; echo three >&3":  {"three\n", ""},
	} {
		if out, errs := stopAndResume(t, bin, t.TempDir(), script); [2]string{out, errs} != want {
			t.Errorf("%s: %q and %q", script, out, errs)
		}
	}
}
