// Package mpilib tells which MPI a program was built with, as far as it matters:
// pods start the ranks of MPICH themselves, while Open MPI needs its own launcher
// (Launcher). Without that, its MPI_Init makes every process a job of its own, rank 0 of
// 1, and reports no error.
//
// File inspects the program's file before it is started; InitFlag finds the place in
// a running process that tells whether MPI_Init was called, for programs that a
// script or an interpreter starts.
//
// Options and CutOption parse the command lines of all launchers.
package mpilib

import (
	"bytes"
	"debug/elf"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/internal/kernel/arch"
)

// Refusal says why a program with that MPI is not run, and what to do.
func Refusal(mpi string) string {
	return mpi + ", which has a launcher of its own: every rank would be rank 0 of 1; start it with --launcher openmpi"
}

// Static is what File answers for a program that has Open MPI linked in.
const Static = "linked statically"

// stateSymbol is the variable of Open MPI 3 and later that says how far a process
// is: 0 before MPI_Init. Source: ompi/runtime/mpiruntime.h.
const stateSymbol = "ompi_mpi_state"

// page is the size in bytes to which mappings are rounded.
const page = arch.PageSize

// maxFiles bounds the libraries that are looked at for one program.
const maxFiles = 200

// File names the library that makes the program at path one of Open MPI, such as
// "libmpi.so.40"; "" when it is not, or not an ELF file. Libraries of its own
// libraries count. They are searched as ld.so(8) does, except for its cache: in
// search, which is the program's LD_LIBRARY_PATH, and in the usual directories.
func File(path, search string) string {
	if lib, _ := library(path, search, openMPI); lib != "" {
		return lib
	}
	if static(path) {
		return Static
	}
	return ""
}

// MPICH names the library that makes the program at path one of MPICH or of an MPI
// that is like it, such as "libmpi.so.12"; "" when it is not. It looks where File does.
func MPICH(path, search string) string {
	if File(path, search) != "" {
		return ""
	}
	lib, _ := library(path, search, func(soname string) bool {
		// MVAPICH has number 0, and libmpi_abi is the standard's, for programs that any MPI
		// can run: File recognises Open MPI's libmpi_abi by its dependencies.
		for _, name := range []string{"libmpi.so.", "libmpi_abi.so.", "libmpich.so.", "libmpifort.so."} {
			if strings.HasPrefix(soname, name) {
				return true
			}
		}
		return false
	})
	return lib
}

// Links reports whether the program at path needs a library whose name begins with prefix.
func Links(path, search, prefix string) bool {
	lib, _ := library(path, search, func(soname string) bool { return strings.HasPrefix(soname, prefix) })
	return lib != ""
}

// library returns the first library of the program at path whose name satisfies is, and
// where it was found.
func library(path, search string, is func(soname string) bool) (soname, at string) {
	dirs := slices.DeleteFunc(filepath.SplitList(search), func(d string) bool { return !filepath.IsAbs(d) })
	seen := map[string]bool{}
	for queue := []string{path}; len(queue) > 0 && len(seen) < maxFiles; queue = queue[1:] {
		needed, own := dependencies(queue[0])
		if k := slices.IndexFunc(needed, is); k >= 0 {
			return needed[k], find(needed[k], own, dirs, system())
		}
		for _, name := range needed {
			if seen[name] {
				continue
			}
			seen[name] = true
			if lib := find(name, own, dirs, system()); lib != "" {
				queue = append(queue, lib)
			}
		}
	}
	return "", ""
}

// Needed returns the paths of the libraries that the ELF file at path names itself, as far as they are found
// by a program that runs in dir with the LD_LIBRARY_PATH search.
func Needed(path, dir, search string) (libs []string) {
	needed, dirs := dependencies(path)
	dirs = append(dirs, filepath.SplitList(search)...)
	for i, d := range dirs {
		if !filepath.IsAbs(d) {
			dirs[i] = filepath.Join(dir, d)
		}
	}
	for _, name := range needed {
		if strings.Contains(name, "/") { // linked by its path
			libs = append(libs, name)
		} else if lib := find(name, dirs, system()); lib != "" {
			libs = append(libs, lib)
		}
	}
	return libs
}

// openMPI reports whether a library of that name is Open MPI's. libmpi.so.12 may
// be MPICH's or that of Open MPI 1.10: its dependencies decide.
func openMPI(soname string) bool {
	if strings.HasPrefix(soname, "libopen-pal.so") || strings.HasPrefix(soname, "libopen-rte.so") {
		return true
	}
	number, ok := strings.CutPrefix(soname, "libmpi.so.")
	n, err := strconv.Atoi(number)
	return ok && err == nil && n >= 20
}

// dependencies returns the libraries that an ELF file names, and the directories
// that it names for them.
func dependencies(path string) (needed, dirs []string) {
	f, err := elf.Open(path)
	if err != nil {
		return nil, nil
	}
	defer func() { _ = f.Close() }() // read only
	needed, _ = f.ImportedLibraries()
	for _, tag := range []elf.DynTag{elf.DT_RPATH, elf.DT_RUNPATH} {
		lists, _ := f.DynString(tag)
		for _, l := range lists {
			for _, d := range filepath.SplitList(l) {
				origin := filepath.Dir(path)
				dirs = append(dirs, strings.NewReplacer("$ORIGIN", origin, "${ORIGIN}", origin).Replace(d))
			}
		}
	}
	return needed, dirs
}

// system lists the directories in which distributions keep their libraries.
func system() []string {
	const multiarch = "/lib/" + arch.Machine + "-linux-gnu"
	return []string{multiarch, "/usr" + multiarch, "/lib64", "/usr/lib64", "/usr/local/lib", "/lib", "/usr/lib"}
}

func find(name string, dirs ...[]string) string {
	for _, d := range slices.Concat(dirs...) {
		path := filepath.Join(d, name)
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	return ""
}

// static reports whether the file has Open MPI linked in, which only its symbol table shows.
func static(path string) bool {
	f, err := elf.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // read only
	return mentions(f, ".strtab")
}

// mentions reports whether a string table contains stateSymbol: that is
// cheaper to find out than to read all symbols of a large program.
func mentions(f *elf.File, table string) bool {
	s := f.Section(table)
	if s == nil {
		return false
	}
	names, err := s.Data()
	return err == nil && bytes.Contains(names, []byte("\x00"+stateSymbol+"\x00"))
}

// InitFlag locates the byte in which Open MPI records that MPI_Init was called; it is 0 until then.
// The offset is in bytes from the start of the first mapping of the ELF file, a program or library.
// ok is false for a file that is not Open MPI's.
//
// Expected errors: those of opening and reading path.
func InitFlag(path string) (offset uint64, ok bool, err error) {
	f, err := elf.Open(path)
	var other *elf.FormatError
	if errors.As(err, &other) {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, err
	}
	defer func() { _ = f.Close() }() // read only
	var symbols []elf.Symbol
	if mentions(f, ".dynstr") {
		symbols, _ = f.DynamicSymbols()
	} else if mentions(f, ".strtab") {
		symbols, _ = f.Symbols()
	}
	first := slices.IndexFunc(f.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_LOAD })
	for _, s := range symbols {
		if s.Name == stateSymbol && s.Section != elf.SHN_UNDEF && first >= 0 {
			return s.Value - f.Progs[first].Vaddr&^(page-1), true, nil
		}
	}
	return 0, false, nil
}
