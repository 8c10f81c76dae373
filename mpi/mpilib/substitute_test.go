package mpilib

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func shared(t *testing.T, dir, soname, text string, flags ...string) string {
	t.Helper()
	return link(t, dir, soname, text, append(flags, "-shared", "-fPIC", "-Wl,-soname,"+soname)...)
}

// newMPI makes an MPI whose MPI_Init returns 0. Its libfabric is beside it, and it has no search path for that.
func newMPI(t *testing.T, flags ...string) string {
	t.Helper()
	dir := t.TempDir()
	libfabric := shared(t, dir, "libfabric.so.1", "int fi_version(void) { return 0; }")
	shared(t, dir, "libmpi.so.12", "int fi_version(void); int MPI_Init(void) { return fi_version(); }", append(flags, libfabric)...)
	return dir
}

func TestFindSubstitute(t *testing.T) {
	with := func(soname, text string, flags ...string) string {
		return filepath.Dir(shared(t, t.TempDir(), soname, text, flags...))
	}
	good := newMPI(t)
	for dir, want := range map[string]string{
		good:                     "",
		good + "/none":           "no such file or directory",
		good + "/libmpi.so.12":   "not a directory",
		t.TempDir():              "neither libmpi.so.12 nor libmpich.so.12",
		with("libmpi.so.40", ""): "Open MPI",
		with("libmpi.so.12", ""): "cannot be read as an MPI library",

		with("libmpich.so.12", "int MPI_Init;"):                             "does not load libfabric.so.1",
		newMPI(t, shared(t, t.TempDir(), "libopen-pal.so.13", "")):          "Open MPI",
		newMPI(t, shared(t, t.TempDir(), "libpmi2.so.0", "int PMI2_Init;")): "MPICH's own PMI",
	} {
		s, err := FindSubstitute(dir, "")
		if want == "" && s != Substitute(dir+"/libmpi.so.12") || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%q, %v; want %q", s, err, want)
		}
	}
}

func TestSubstituteRefuses(t *testing.T) {
	s, dir := Substitute(newMPI(t)+"/libmpi.so.12"), t.TempDir()
	old := shared(t, dir, "libmpich.so.12", "int MPI_Init, MPIX_Gone, mpi_gone_, _ZN3MPI4GoneE; extern int mpipriv1_; int *at = &mpipriv1_;")
	solver := shared(t, dir, "libsolver.so", "int MPIX_Gone(void); int solve(void) { return MPIX_Gone(); }", old)
	for name, c := range map[string]struct{ text, links, want string }{
		"no MPI":       {},
		"complete":     {"extern int MPI_Init; int *p = &MPI_Init;", old, ""},
		"weak":         {"extern int MPIX_Gone __attribute__((weak)); int *p = &MPIX_Gone;", old, ""},
		"own":          {"extern int mpi_own_; int *p = &mpi_own_;", old + " " + shared(t, dir, "libown.so", "int mpi_own_;"), ""},
		"symbols":      {"extern int mpi_gone_, _ZN3MPI4GoneE; int *p[] = {&mpi_gone_, &_ZN3MPI4GoneE};", old, "lacks: _ZN3MPI4GoneE, mpi_gone_;"},
		"of a library": {"", solver, "lacks: MPIX_Gone;"},
		"common block": {"int mpipriv1_;", old, "lacks: mpipriv1_;"},
		"Fortran":      {"", shared(t, dir, "libmpichfort.so.12", ""), "needs libmpichfort.so.12, for which"},
		"another ABI":  {"", shared(t, dir, "libmpi.so.0", ""), "needs libmpi.so.0, for which"},
		"Open MPI":     {"", shared(t, dir, "libmpi.so.40", ""), "built with Open MPI"},
	} {
		_, err := s.Check(shared(t, dir, "program", c.text, strings.Fields(c.links)...), dir)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v; want %q", name, err, c.want)
		}
	}
}

// The loader takes the substitute, however the program finds its own library.
func TestStubs(t *testing.T) {
	dir, stubs, mpi := t.TempDir(), t.TempDir(), newMPI(t)
	s := Substitute(mpi + "/libmpi.so.12")
	shared(t, mpi, "libmpifort.so.12", "int MPI_Init(void); int mpi_init_(void) { return MPI_Init(); }", string(s))
	var err error
	for soname, code := range s.Stubs() {
		err = errors.Join(err, os.WriteFile(filepath.Join(stubs, soname), code, 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		soname, call, tags string
		preloads           int
	}{
		{"libmpich.so.12", "MPI_Init", "--enable-new-dtags", 0},
		{"libmpi.so.12", "MPI_Init", "--enable-new-dtags", 0},
		{"libmpi.so.12", "MPI_Init", "--disable-new-dtags", 1},
		{"libmpichfort.so.12", "mpi_init_", "--disable-new-dtags", 1},
	} {
		call := strings.NewReplacer("CALL", c.call).Replace
		old := shared(t, dir, c.soname, call("int CALL(void) { return 1; }"))
		program := link(t, dir, "program", call("int CALL(void); int main(void) { return CALL(); }"), old, "-Wl,-rpath,"+dir+","+c.tags)
		preload, err := s.Check(program, "")
		if err != nil || len(preload) != c.preloads || !s.Replaces(program, "") {
			t.Fatalf("%+v: %q, %v", c, preload, err)
		}
		cmd := exec.CommandContext(t.Context(), program)
		cmd.Env = []string{"LD_LIBRARY_PATH=" + stubs}
		for _, soname := range preload {
			cmd.Env = append(cmd.Env, "LD_PRELOAD="+filepath.Join(stubs, soname))
		}
		if said, err := cmd.CombinedOutput(); err != nil || len(said) > 0 {
			t.Errorf("%+v: %v\n%s", c, err, said)
		}
	}
}
