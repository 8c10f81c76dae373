package mpilib

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// link makes an ELF file in dir with a soname, if it is a library, and what it
// needs. It stands for a library or a program of which only the names count.
func link(t *testing.T, dir, name, text string, flags ...string) string {
	t.Helper()
	src := filepath.Join(dir, name+".c")
	if err := os.WriteFile(src, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	out := filepath.Join(dir, name)
	args := append([]string{"-o", out, src, "-Wl,--no-as-needed"}, flags...)
	if said, err := exec.CommandContext(t.Context(), "gcc", args...).CombinedOutput(); err != nil {
		t.Fatalf("gcc %v: %v\n%s", args, err, said)
	}
	return out
}

func TestFile(t *testing.T) {
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skipf("no gcc to make programs with: %v", err)
	}
	const program = "int main(void) { return 0; }"
	library := func(dir, soname string, flags ...string) string {
		return link(t, dir, soname, "", append([]string{"-shared", "-Wl,-soname," + soname}, flags...)...)
	}
	dir, other := t.TempDir(), t.TempDir()
	ompi := library(dir, "libmpi.so.40")
	pal := library(dir, "libopen-pal.so.13")
	old := library(dir, "libmpi.so.12", pal) // of Open MPI 1.10
	mpich := library(other, "libmpi.so.12")
	mvapich, abi := library(other, "libmpi.so.0"), library(other, "libmpi_abi.so.1")
	abiOfOpenMPI := library(dir, "libmpi_abi.so.1", pal)
	solver := library(dir, "libsolver.so.1", ompi)
	script := filepath.Join(dir, "script")
	if err := os.WriteFile(script, []byte("#!/bin/sh\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ name, path, search, want, mpich string }{
		{name: "directly", path: link(t, dir, "direct", program, ompi), want: "libmpi.so.40"},
		{name: "a library beside the program", path: link(t, dir, "beside", program, solver, "-Wl,-rpath,$ORIGIN"), want: "libmpi.so.40"},
		{name: "a library of LD_LIBRARY_PATH", path: link(t, other, "search", program, solver, "-Wl,-rpath-link,"+dir), search: "x:" + dir, want: "libmpi.so.40"},
		{name: "Open MPI with MPICH's number", path: link(t, dir, "old", program, old), search: dir, want: "libopen-pal.so.13"},
		{name: "MPICH", path: link(t, other, "mpich", program, mpich), search: other, mpich: "libmpi.so.12"},
		{name: "MVAPICH", path: link(t, other, "mvapich", program, mvapich), search: other, mpich: "libmpi.so.0"},
		{name: "the standard's ABI", path: link(t, other, "abi", program, abi), search: other, mpich: "libmpi_abi.so.1"},
		{name: "the standard's ABI, of Open MPI", path: link(t, dir, "abi", program, abiOfOpenMPI), search: dir, want: "libopen-pal.so.13"},
		{name: "statically", path: link(t, dir, "static", "int ompi_mpi_state; "+program), want: Static},
		{name: "no MPI", path: link(t, dir, "serial", program), search: dir},
		{name: "a script", path: script, search: dir},
		{name: "no file", path: filepath.Join(dir, "none"), search: dir},
	} {
		if got := File(c.path, c.search); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
		if got := MPICH(c.path, c.search); got != c.mpich {
			t.Errorf("%s: MPICH's %q, want %q", c.name, got, c.mpich)
		}
	}
}
