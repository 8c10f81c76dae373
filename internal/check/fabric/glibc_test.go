package fabric

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/check/software"
	"github.com/lampause/lampause/internal/check/tier"
)

// TestLibrariesLoadOnRHEL8: the loader of glibc 2.28 finds every symbol of a release's C libraries, and a release that
// needs a newer glibc is refused.
func TestLibrariesLoadOnRHEL8(t *testing.T) {
	tier.Site(t)
	sysroot := filepath.Join(software.Conda(t, "glibc2.28", "sysroot_linux-64=2.28"), "x86_64-conda-linux-gnu/sysroot")
	script, err := filepath.Abs("../../../packaging/libraries")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	passes(t, runLimit, "LAM_SYSROOT="+sysroot, script, dir)
	// The component counts on libraries that Open MPI has loaded.
	for name, loaded := range map[string]string{"liblampause-fabric.so": "", "lam-fabric-check": "", "mca_hook_lampause.so": "libdl.so.2"} {
		out := passes(t, runLimit, "LD_TRACE_LOADED_OBJECTS=1", "LD_WARN=1", "LD_BIND_NOW=1", "LD_PRELOAD="+loaded, // as ldd -r
			sysroot+"/lib64/ld-2.28.so", "--library-path", sysroot+"/lib64", filepath.Join(dir, name))
		if !strings.Contains(out, sysroot+"/lib64/libc.so.6") || strings.Contains(out, "not found") || strings.Contains(out, "symbol") {
			t.Errorf("%s:\n%s", name, out)
		}
	}
	if out, err := run(t, runLimit, "LAM_SYSROOT=/", "CFLAGS=-O0", script, dir); err == nil || !strings.Contains(out, "need glibc 2.") {
		t.Errorf("with this machine's glibc: %v\n%s", err, out)
	}
}
