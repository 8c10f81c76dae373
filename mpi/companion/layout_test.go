package companion

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/tier"
)

// The component refuses the calls whose structures differ from its header, and leaves the others. Here the header is
// changed, which is quicker than building another Open MPI.
func TestHookRefusesOtherLayouts(t *testing.T) {
	tier.Engine(t)
	if version, err := exec.CommandContext(t.Context(), "mpicc.openmpi", "--showme:version").Output(); !strings.Contains(string(version), "Open MPI 4.") {
		t.Skipf("no Open MPI 4: %s%v", version, err)
	}
	program := t.TempDir() + "/calls"
	if said, err := exec.CommandContext(t.Context(), "mpicc.openmpi", "-o", program, "testdata/calls.c").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, said)
	}
	const member = "long added[2]; "
	for _, c := range []struct{ differs, insert, before, works, osc string }{
		{"", "", "", "window bsend send", "pt2pt rdma"},
		{"ompi_win_t", member, "int32_t accumulate_order", "bsend send", "pt2pt rdma"},
		{"ompi_osc_base_module_t", member, "void *shared_query", "bsend send", "pt2pt rdma"},
		{"ompi_osc_base_component_t", member, "void *init, *query", "bsend send", "pt2pt"},
		{"opal_class_t", member, "int initialized", "bsend send", "pt2pt"},
		{"absent", "X(absent, int) ", "X(opal_local_arch", "bsend send", "pt2pt"},
		{"ompi_request_t", member, "volatile int32_t sent", "window send", "pt2pt"},
		{"mca_pml_base_module_t", member, "void *earlier[9]", "window bsend send", "pt2pt"},
	} {
		dir := buildChangedHook(t, c.before, c.insert+c.before)
		for osc := range strings.FieldsSeq(c.osc) {
			var said strings.Builder
			cmd := exec.CommandContext(t.Context(), "mpirun.openmpi", "--allow-run-as-root", "--oversubscribe", "-n", "2", program)
			cmd.Stderr = &said
			cmd.Env = append(os.Environ(), "OMPI_MCA_pml=ob1", "OMPI_MCA_btl=self,vader", "OMPI_MCA_osc="+osc,
				"OMPI_MCA_mca_base_component_path=SYSTEM_DEFAULT:"+dir)
			out, err := cmd.Output()
			_, named, _ := strings.Cut(said.String(), "differs from the releases in ")
			if named, _, _ = strings.Cut(named, ","); err != nil || string(out) != c.works+c.works || named != c.differs {
				t.Errorf("%q differs, osc %s: %q succeed (%v), want %q in each rank\n%s", c.differs, osc, out, err, c.works, &said)
			}
		}
	}
}

// buildChangedHook returns the directory of a component whose header has one text replaced.
func buildChangedHook(t *testing.T, text, replacement string) string {
	t.Helper()
	tree, dir := t.TempDir(), t.TempDir()
	header, err := hookSources.ReadFile("openmpi/abi.h")
	if err == nil {
		err = os.CopyFS(tree, hookSources)
	}
	if err == nil {
		err = os.WriteFile(tree+"/openmpi/abi.h", []byte(strings.Replace(string(header), text, replacement, 1)), 0o600)
	}
	if err == nil {
		err = buildHook(t.Context(), os.DirFS(tree), dir)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
