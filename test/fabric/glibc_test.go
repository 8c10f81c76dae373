package fabric

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

// TestLibrariesLoadOnRHEL8: the loader of glibc 2.28 finds every symbol of a release's C libraries, and a release that
// needs a newer glibc is refused.
func TestLibrariesLoadOnRHEL8(t *testing.T) {
	tier.Site(t)
	sysroot := filepath.Join(software.Conda(t, "glibc2.28", "sysroot_linux-64=2.28"), "x86_64-conda-linux-gnu/sysroot")
	script, err := filepath.Abs("../../packaging/libraries")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	passes(t, runLimit, "LAM_SYSROOT="+sysroot, script, dir)
	for _, name := range []string{"liblampause-fabric.so", "mca_hook_lampause.so"} {
		library := filepath.Join(dir, name)
		out := passes(t, runLimit, "LD_TRACE_LOADED_OBJECTS=1", "LD_WARN=1", "LD_BIND_NOW=1", "LD_PRELOAD="+library, // as ldd -r
			sysroot+"/lib64/ld-2.28.so", "--library-path", sysroot+"/lib64", filepath.Join(dir, "lam-fabric-check"))
		loaded := strings.Contains(out, library+" (0x") && strings.Contains(out, sysroot+"/lib64/libc.so.6")
		if !loaded || strings.Contains(out, "not found") || strings.Contains(out, "symbol") {
			t.Errorf("%s:\n%s", name, out)
		}
	}
	if out, err := run(t, runLimit, "LAM_SYSROOT=/", "CFLAGS=-O0", script, dir); err == nil || !strings.Contains(out, "need glibc 2.") {
		t.Errorf("with this machine's glibc: %v\n%s", err, out)
	}
}
