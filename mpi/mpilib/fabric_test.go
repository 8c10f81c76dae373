package mpilib

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestWithoutLibfabric(t *testing.T) {
	libfabric := link(t, t.TempDir(), "libfabric.so.1", "", "-shared", "-Wl,-soname,libfabric.so.1")
	for name, c := range map[string]struct {
		soname, text, links, components string
		refused                         bool
	}{
		"MPICH with UCX":       {soname: "libmpich.so.12", refused: true},
		"embedded":             {soname: "libmpi.so.12", text: "int fi_getinfo;", refused: true},
		"MPICH":                {soname: "libmpi.so.12", links: libfabric},
		"Intel MPI":            {soname: "libmpi.so.12", text: `const char *v = "I_MPI_OFI_LIBRARY";`},
		"Open MPI 4":           {soname: "libmpi.so.40", components: "pml_ob1 btl_ofi"},
		"Open MPI 4 without":   {soname: "libmpi.so.40", components: "pml_ob1", refused: true},
		"Open MPI 5 without":   {soname: "libmpi.so.40", text: "int mca_pml_ob1_component;", refused: true},
		"components elsewhere": {soname: "libmpi.so.40"},
		"no MPI":               {soname: "libother.so.1"},
	} {
		dir := t.TempDir()
		lib := link(t, dir, c.soname, c.text, append(strings.Fields(c.links), "-shared", "-fPIC", "-Wl,-soname,"+c.soname)...)
		for component := range strings.FieldsSeq(c.components) {
			if err := errors.Join(os.MkdirAll(dir+"/openmpi", 0o700), os.WriteFile(dir+"/openmpi/mca_"+component+".so", nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		program := link(t, dir, "program", "int main(void) { return 0; }", lib, "-Wl,-rpath,"+dir)
		if got := WithoutLibfabric(program, ""); (got == lib) != c.refused {
			t.Errorf("%s: %q", name, got)
		}
	}
}
