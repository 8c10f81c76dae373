package guests

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/check/progtest"
	"github.com/lampause/lampause/internal/check/software"
)

// testRDMA runs testdata/rdma/jobs.sh on three guests with Soft-RoCE, which the cloud kernels lack.
func testRDMA(t *testing.T) {
	const settings = "FABRIC_LONGEST=131072" // emulation is slow
	kernel, bin := currentKernel(t, software.Debian13, "amd64"), t.TempDir()
	program, script := filepath.Join(bin, "fabric"), filepath.Join(bin, "jobs.sh")
	command(t, nil, "mpicc.openmpi", "-O2", "-o", program, "../e2e/testdata/fabric.c")

	// Open MPI's own transports overrun a truncated receive, unless they copy twice.
	const plain = " mpirun.openmpi --allow-run-as-root --oversubscribe --mca btl_vader_single_copy_mechanism none --mca osc pt2pt -n 3"
	want, err := exec.CommandContext(t.Context(), "env", append(strings.Fields(settings+plain), program, "1", "-threads")...).Output()
	if err != nil {
		t.Fatalf("without lampause: %v\n%s", err, want)
	}
	text, err := os.ReadFile("testdata/rdma/jobs.sh")
	text = fmt.Appendf(nil, "cases='%s' losses=%s settings=%s want='%s'\n%s",
		cmp.Or(os.Getenv("RDMA_CASES"), "doctor losses link"), cmp.Or(os.Getenv("RDMA_LOSSES"), "10"), settings, strings.TrimSpace(string(want)), text)
	if err := errors.Join(err, os.WriteFile(script, text, 0o644), progtest.Programs(t.Context(), "../../..", bin)); err != nil {
		t.Fatal(err)
	}
	command(t, nil, "chmod", "-R", "a+rX", bin)
	command(t, nil, "bash", "rdma.sh", kernel, script, bin)
}
