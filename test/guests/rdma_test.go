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

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/software"
)

// testRDMA runs testdata/rdma/jobs.sh on three guests with Soft-RoCE, which the cloud kernels lack.
func testRDMA(t *testing.T) {
	const settings = "MPICHECK_LONGEST=131072" // emulation is slow
	kernel, bin := currentKernel(t, software.Debian13, "amd64"), t.TempDir()
	program, script := filepath.Join(bin, "fabric"), filepath.Join(bin, "jobs.sh")
	sources, _ := filepath.Glob("../../cli/selftest/programs/mpicheck/*.c") // the pattern is valid
	command(t, nil, append([]string{"mpicc.openmpi", "-O2", "-o", program}, sources...)...)
	command(t, nil, "mpicc.openmpi", "-O2", "-o", filepath.Join(bin, "received"), "../e2e/testdata/received.c")
	if err := progtest.Programs(t.Context(), "../..", bin); err != nil {
		t.Fatal(err)
	}

	// Open MPI 4 needs lampause's corrections under its own launcher, too.
	const parts = "-threads -types -persistent -files -post_start -lock_all -requests"
	plain := " mpirun.openmpi --allow-run-as-root --oversubscribe --mca mca_base_component_path SYSTEM_DEFAULT:" + bin + " -n 3 "
	want, err := exec.CommandContext(t.Context(), "sh", "-c", settings+plain+program+" 1 "+parts+" | grep -v '^#'").Output()
	if err != nil {
		t.Fatalf("without lampause: %v\n%s", err, want)
	}
	text, err := os.ReadFile("testdata/rdma/jobs.sh")
	text = fmt.Appendf(nil, "cases='%s' losses=%s settings=%s parts='%s' want='%s'\n%s",
		cmp.Or(os.Getenv("RDMA_CASES"), "doctor losses link ofi"), cmp.Or(os.Getenv("RDMA_LOSSES"), "10"), settings, parts, strings.TrimSpace(string(want)), text)
	if err := errors.Join(err, os.WriteFile(script, text, 0o644)); err != nil {
		t.Fatal(err)
	}
	command(t, nil, "chmod", "-R", "a+rX", bin)
	command(t, nil, "bash", "rdma.sh", kernel, script, bin)
}
