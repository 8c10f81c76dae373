package fabric

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/tier"
)

const runLimit = 5 * time.Minute

// build makes a target of fabric/Makefile, and returns its path.
func build(t *testing.T, compiler, name string) string {
	t.Helper()
	headers := exec.CommandContext(t.Context(), compiler, "-E", "-include", "rdma/fabric.h", "-include", "infiniband/verbs.h", "-")
	if err := headers.Run(); err != nil {
		t.Skipf("needs %s and the headers of libfabric and libibverbs: ./run deps cluster", compiler)
	}
	dir := t.TempDir()
	program := filepath.Join(dir, name)
	if out, err := exec.CommandContext(t.Context(), "make", "-s", "-C", "../../fabric", "OUT="+dir, program).CombinedOutput(); err != nil {
		t.Fatalf("make %s: %v\n%s", name, err, out)
	}
	return program
}

// run takes a command line of env(1). Addresses are not randomised: older sanitizers fail with that on new kernels.
func run(t *testing.T, limit time.Duration, words ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "setarch", append([]string{"-R", "env"}, words...)...)
	cmd.Dir = t.TempDir()
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func passes(t *testing.T, limit time.Duration, words ...string) string {
	t.Helper()
	out, err := run(t, limit, words...)
	if err != nil {
		t.Fatalf("%v: %v\n%s", words, err, out)
	}
	return out
}

func TestProtocolRules(t *testing.T) {
	tier.Cluster(t)
	passes(t, runLimit, build(t, "cc", "cases"))
}

func TestTrafficOverAFaultyWire(t *testing.T) {
	tier.Cluster(t)
	passes(t, runLimit, build(t, "cc", "traffic"), "1", tier.Pick("300", "20"))
}

// TestFuzzer makes a fixed number of runs, or fuzzes for LAM_FUZZ_TIME.
func TestFuzzer(t *testing.T) {
	tier.Cluster(t)
	fuzzer := build(t, "clang", "fuzz")
	text := os.Getenv("LAM_FUZZ_TIME")
	if text == "" {
		passes(t, runLimit, fuzzer, "-len_control=0", "-max_len=200", "-seed=1", "-runs=20000")
		return
	}
	limit, err := time.ParseDuration(text)
	if err != nil {
		t.Fatalf("LAM_FUZZ_TIME: %v", err)
	}
	passes(t, limit+runLimit, fuzzer, fmt.Sprintf("-max_total_time=%.0f", max(1, limit.Seconds())))
}

// TestProvider: each wire carries the messages when it is chosen, and only a fallback is reported.
func TestProvider(t *testing.T) {
	tier.Cluster(t)
	for _, sanitizer := range []string{"address", "thread"} {
		t.Run(sanitizer, func(t *testing.T) {
			program := build(t, "cc", "provider-"+sanitizer)
			for env, want := range map[string]string{
				"LAM_FABRIC=socket":                       `(?m)^lampause fabric: .* socket_bytes=\d{1,4} shm_bytes=\d{7}`,
				"LAM_FABRIC=socket LAM_FABRIC_SHM=0":      `(?m)^lampause fabric: .* socket_bytes=\d{7}`,
				"LAM_FABRIC_DEVICE=none LAM_FABRIC_SHM=0": `(?m)^warn .*LAM_FABRIC_DEVICE.* falls back to sockets`,
			} {
				out := passes(t, runLimit, append(strings.Fields(env), "LAM_FABRIC_STATS=1", program)...)
				if !regexp.MustCompile(want).MatchString(out) || strings.Contains(out, "warn") != strings.Contains(want, "warn") {
					t.Errorf("%s:\n%swant %s", env, out, want)
				}
			}
			testVerbsWire(t, program)
			for _, wrong := range []string{
				"LAM_FABRIC=ib", "LAM_FABRIC_SHM=2", "LAM_FABRIC_BUFFER_MB=1G", "LAM_FABRIC_CLOSE_MS=-1",
				"LAM_FABRIC_DEVICE=mlx5_0:", "LAM_FABRIC_DEVICE=mlx5_0:1:256", "LAM_FABRIC_DEVICE=" + strings.Repeat("x", 64),
			} {
				if out, err := run(t, runLimit, wrong, program); err == nil || !strings.Contains(out, wrong+": give ") {
					t.Errorf("%s: %v\n%s", wrong, err, out)
				}
			}
		})
	}
}
