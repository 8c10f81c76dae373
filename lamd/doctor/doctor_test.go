package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// TestMain lets the test binary be its own stages.
func TestMain(m *testing.M) {
	if len(os.Args) > 2 && os.Args[1] == "stage" {
		if err := config().RunStage(context.Background(), os.Args[2], os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	_ = os.Setenv("GORACE", "atexit_sleep_ms=0")
	os.Exit(m.Run())
}

func config() Config {
	exe, err := os.Executable()
	if err != nil {
		panic(err)
	}
	return Config{
		Stage:   func(name string) []string { return []string{exe, "stage", name} },
		Runtime: "/tmp/lam", State: os.TempDir(),
	}
}

// On a machine on which the other tests can run at all, everything they need
// is found, by name.
func TestRun(t *testing.T) {
	all := Run(t.Context(), config())
	seen := map[string]Result{}
	for _, r := range all {
		t.Logf("%-40s %-8s %s %s", r.Check, r.Status, r.Detail, r.Cure)
		if _, twice := seen[r.Check]; twice || r.Detail == "" {
			t.Errorf("%+v", r)
		}
		if r.Status != OK && r.Cure == "" {
			t.Errorf("%s: no cure is named", r.Check)
		}
		seen[r.Check] = r
	}
	if r := seen[checkUserns]; r.Status != OK {
		t.Skipf("no user namespaces here: %s", r.Detail)
	}
	for _, want := range []string{checkTrace, checkPIDns, checkMounts, checkSwitch, checkNested, checkUnix, checkPIDs} {
		if seen[want].Status == "" {
			t.Errorf("%s was not checked", want)
		}
	}
}

func TestNoNamespaces(t *testing.T) {
	c := config()
	c.Stage = func(string) []string { return []string{"/bin/false"} }
	all := c.stages(t.Context())
	if len(all) != 1 || all[0].Status != Missing || all[0].Check != checkNode || Healthy(all) {
		t.Errorf("%+v", all)
	}
}

func TestProgramsMissing(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for _, r := range programs(t.Context()) {
		if r.Check != "MPICH" && (r.Status != Warn || !strings.Contains(r.Cure, "apt-get install")) {
			t.Errorf("%+v", r)
		}
	}
}

func TestRoom(t *testing.T) {
	c := Config{Runtime: "/" + strings.Repeat("x", 100), State: filepath.Join(t.TempDir(), "not", "yet")}
	byName := map[string]Result{}
	for _, r := range c.room() {
		byName[r.Check] = r
	}
	if r := byName["runtime directory"]; r.Status != Missing || !strings.Contains(r.Cure, "LAM_RUNTIME_DIR") {
		t.Errorf("%+v", r)
	}
	if r := byName["disk"]; r.Status == Missing || strings.Contains(r.Detail, "not/yet") {
		t.Errorf("%+v", r)
	}
}

func TestFeatures(t *testing.T) {
	for without, verdict := range map[string]string{"openat2": OneNode, "seccomp-notify,seccomp-trace": Files} {
		t.Setenv(kernel.WithoutEnv, without)
		if all := features(); Cure(all, verdict) == "" || Healthy(all) == (verdict == OneNode) {
			t.Errorf("without %s: %+v", without, all)
		}
	}
}

func TestRHEL8IsHealthy(t *testing.T) {
	t.Setenv(kernel.WithoutEnv, "rhel8")
	if all := features(); Cure(all, OneNode)+Cure(all, Files) != "" || !strings.Contains(all[1].Detail, "debuggers") {
		t.Errorf("%+v", all)
	}
}

func TestDescribeMount(t *testing.T) {
	mounts := procfs.ParseMounts([]byte(`1 0 8:1 / / rw - ext4 /dev/a rw
2 1 0:2 / /my\040home rw - autofs auto rw
3 2 0:3 / /my\040home ro - cifs //server/x ro,vers=3,password=secret
`))
	for dir, want := range map[string]string{"/my home": "cifs ro vers=3", "/my home/u": "cifs ro vers=3", "/my homes": "ext4"} {
		if got := describeMount(mounts, dir); got != want {
			t.Errorf("%s: %q, want %q", dir, got, want)
		}
	}
}

func TestResult(t *testing.T) {
	if r := result("c", nil, "fine", Missing, "cure"); r.Status != OK || r.Cure != "" || r.Detail != "fine" {
		t.Errorf("%+v", r)
	}
	if r := result("c", errors.New("no"), "fine", Warn, "cure"); r.Status != Warn || r.Cure != "cure" || r.Detail != "no" {
		t.Errorf("%+v", r)
	}
}
