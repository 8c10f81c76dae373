package mpilib

import (
	"bytes"
	"debug/elf"
	"path/filepath"
	"slices"
	"strings"
)

// WithoutLibfabric returns the MPI library of the program at path if that cannot load libfabric.so.1: it was built
// without, or has a copy linked in. It returns "" if it can, or if the files do not tell. It looks where File does.
func WithoutLibfabric(path, search string) string {
	soname, lib := library(path, search, func(soname string) bool {
		return strings.HasPrefix(soname, "libmpi.so.") || strings.HasPrefix(soname, "libmpich.so.")
	})
	if lib == "" || mayLoadLibfabric(lib, search) {
		return ""
	}
	if other := find(soname, filepath.SplitList(search)); other != "" && mayLoadLibfabric(other, search) {
		return "" // it comes before a DT_RUNPATH
	}
	return lib
}

// InOwnPath returns the library that dlopen(3) finds in the DT_RPATH or DT_RUNPATH of the ELF file at path, or "".
func InOwnPath(path, name string) string {
	_, dirs := dependencies(path)
	return find(name, dirs)
}

func mayLoadLibfabric(lib, search string) bool {
	if Links(lib, search, "libfabric.so") {
		return true
	}
	if !openMPI(filepath.Base(lib)) && File(lib, search) == "" {
		return hasString(lib, ".rodata", "I_MPI_") // Intel MPI calls dlopen(3)
	}
	// Every Open MPI has the component ob1. If that is not found, the components are somewhere else.
	return hasComponent(lib, "btl_ofi") || !hasComponent(lib, "pml_ob1")
}

// hasComponent reports whether Open MPI has a component: built in, in its usual directory, or in Debian's.
func hasComponent(lib, name string) bool {
	if target, err := filepath.EvalSymlinks(lib); err == nil {
		lib = target
	}
	dir := filepath.Dir(lib)
	return find("mca_"+name+".so", []string{dir + "/openmpi", dir + "/openmpi/lib/openmpi3", dir + "/openmpi/lib/openmpi"}) != "" ||
		hasString(lib, ".dynstr", "mca_"+name+"_component")
}

func hasString(path, section, text string) bool {
	f, err := elf.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // read only
	return slices.ContainsFunc(f.Sections, func(s *elf.Section) bool {
		if s.Name != section {
			return false
		}
		data, err := s.Data()
		return err == nil && bytes.Contains(data, []byte(text))
	})
}
