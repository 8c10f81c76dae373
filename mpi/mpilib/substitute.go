package mpilib

import (
	"debug/elf"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Substitute is the absolute path of a C library with MPICH's ABI, which a job's programs get in place of their own.
// Its libraries for Fortran and C++ are beside it.
type Substitute string

// abi ends the sonames of MPICH's ABI.
const abi = ".so.12"

var (
	// mpiLibrary matches the sonames of any MPI, and of its parts.
	mpiLibrary = regexp.MustCompile(`^libmpi(ch)?(fort|cxx)?[._]`)
	// mpiSymbol matches the names of MPI in C, Fortran with its modules, and C++.
	mpiSymbol = regexp.MustCompile(`^(?i:_*[pq]?mpi[iorx]?_)|^_Z[A-Z]*(3MPI|4PMPI)`)
	// mpiVariable matches those that a Fortran program defines itself, and MPI knows by their addresses.
	// A library without them would take MPI_IN_PLACE for a buffer.
	mpiVariable = regexp.MustCompile(`^(mpipriv|mpifcmb|MPIR_)`)
)

// FindSubstitute returns the MPI library in dir. search is the program's LD_LIBRARY_PATH.
//
// Expected errors: one for users, which does not name the option.
func FindSubstitute(dir, search string) (Substitute, error) {
	const advice = "name the lib directory of an MPICH that loads libfabric.so.1"
	if info, err := os.Stat(dir); err != nil {
		return "", fmt.Errorf("%w; %s", errors.Unwrap(err), advice)
	} else if !info.IsDir() {
		return "", errors.New("not a directory; " + advice)
	}
	if strings.ContainsAny(dir, ":$") {
		return "", errors.New(`the loader cannot use a path with ":" or "$"; name a link to the directory`)
	}
	lib := find("libmpi"+abi, []string{dir})
	if lib == "" {
		lib = find("libmpich"+abi, []string{dir})
	}
	search = dir + ":" + search
	switch defined, _ := symbols(lib); {
	case lib == "" && find("libmpi.so.40", []string{dir}) != "", File(lib, search) != "":
		return "", errors.New("it has Open MPI, but only libraries with MPICH's ABI can be substituted; " + advice)
	case lib == "":
		return "", fmt.Errorf("it has neither libmpi%s nor libmpich%[1]s; %s", abi, advice)
	case !slices.ContainsFunc(defined, func(s elf.Symbol) bool { return s.Name == "MPI_Init" }):
		return "", fmt.Errorf("%s cannot be read as an MPI library; %s", lib, advice)
	case !mayLoadLibfabric(lib, search):
		return "", fmt.Errorf("%s does not load libfabric.so.1 either; %s", lib, advice)
	case Links(lib, search, "libpmi"):
		return "", fmt.Errorf("%s needs a library for PMI or PMIx; name a build with MPICH's own PMI", lib)
	}
	return Substitute(lib), nil
}

// files returns the file that takes the place of each soname: those of MPICH, of Debian's build and of Cray's.
// The files for Fortran and C++ may be missing.
func (s Substitute) files() map[string]string {
	files := map[string]string{}
	for _, part := range []string{"", "fort", "cxx"} {
		file := strings.TrimSuffix(string(s), abi) + part + abi
		files["libmpi"+part+abi], files["libmpich"+part+abi] = file, file
		for compiler := range strings.FieldsSeq("amd aocc cray gnu gnu_82 gnu_91 gnu_103 gnu_112 gnu_123 intel nvidia") {
			files["libmpi"+part+"_"+compiler+abi] = file
		}
	}
	return files
}

// Replaces reports whether the program at path needs a library that s stands for. It looks where File does.
func (s Substitute) Replaces(path, search string) bool {
	files := s.files()
	lib, _ := library(path, search, func(soname string) bool { return files[soname] != "" })
	return lib != ""
}

// Check refuses a program that cannot run with s; one without MPI passes. It returns the sonames of the Stubs
// that have to be preloaded, because a DT_RPATH comes before LD_LIBRARY_PATH. It looks where File does.
//
// Expected errors: one for users, which names neither the program nor the option.
func (s Substitute) Check(path, search string) (preload []string, err error) {
	if lib := File(path, search); lib != "" {
		return nil, fmt.Errorf("built with Open MPI (%s), but %s has MPICH's ABI; leave the option out, and use an Open MPI with libfabric", lib, s)
	}
	own, sonames := linked(path, search)
	if len(sonames) == 0 {
		return nil, nil
	}
	files, substitutes := s.files(), []string{string(s)}
	for _, soname := range sonames {
		if _, err := os.Stat(files[soname]); err != nil {
			return nil, fmt.Errorf("needs %s, for which %s has no library; name an MPI that has one, or rebuild the program", soname, filepath.Dir(string(s)))
		}
		substitutes = append(substitutes, files[soname])
	}
	if names := missing(own, substitutes); len(names) > 0 {
		const mostNamed = 20
		if len(names) > mostNamed {
			names = append(names[:mostNamed], fmt.Sprintf("and %d more", len(names)-mostNamed))
		}
		return nil, fmt.Errorf("needs symbols that the MPI in %s lacks: %s; name an MPI that has them, or rebuild the program",
			filepath.Dir(string(s)), strings.Join(names, ", "))
	}
	if slices.ContainsFunc(own, hasRPath) {
		return sonames, nil
	}
	return nil, nil
}

// linked returns the program at path with its libraries other than MPI's, and the sonames of those.
func linked(path, search string) (own, mpi []string) {
	_, inherited := dependencies(path)
	dirs := slices.DeleteFunc(filepath.SplitList(search), func(d string) bool { return !filepath.IsAbs(d) })
	own = []string{path}
	seen := map[string]bool{}
	for i := 0; i < len(own) && i < maxFiles; i++ {
		needed, named := dependencies(own[i])
		for _, name := range needed {
			if seen[name] {
				continue
			}
			if seen[name] = true; mpiLibrary.MatchString(filepath.Base(name)) {
				mpi = append(mpi, name)
			} else if filepath.IsAbs(name) {
				own = append(own, name)
			} else if lib := find(name, named, dirs, inherited, system()); lib != "" {
				own = append(own, lib)
			}
		}
	}
	return own, mpi
}

// missing returns the symbols of MPI that the files own need, and do not get with substitutes.
func missing(own, substitutes []string) []string {
	wanted, theirs := map[string]bool{}, map[string]bool{}
	for _, file := range own {
		defined, imported := symbols(file)
		for _, s := range imported {
			if elf.ST_BIND(s.Info) != elf.STB_WEAK && mpiSymbol.MatchString(s.Name) {
				wanted[s.Name] = true
			}
		}
		for _, s := range defined {
			if elf.ST_TYPE(s.Info) == elf.STT_OBJECT && mpiVariable.MatchString(s.Name) {
				wanted[s.Name] = true
			} else if mpiSymbol.MatchString(s.Name) { // as in a profiler
				theirs[s.Name] = true
			}
		}
	}
	for _, file := range substitutes {
		defined, _ := symbols(file)
		for _, s := range defined {
			delete(wanted, s.Name)
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(wanted)), func(name string) bool { return theirs[name] })
}

// symbols returns the dynamic symbols of an ELF file; none for other files.
func symbols(path string) (defined, imported []elf.Symbol) {
	f, err := elf.Open(path)
	if err != nil {
		return nil, nil
	}
	defer func() { _ = f.Close() }() // read only
	all, _ := f.DynamicSymbols()
	for _, s := range all {
		if s.Section == elf.SHN_UNDEF {
			imported = append(imported, s)
		} else {
			defined = append(defined, s)
		}
	}
	return defined, imported
}

func hasRPath(path string) bool {
	f, err := elf.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // read only
	dirs, _ := f.DynString(elf.DT_RPATH)
	return len(dirs) > 0
}
