package startfiles

import (
	"bytes"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/internal/files/syspath"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
)

const (
	mostFiles  = 1000     // that are recorded, as reading them delays the start of the job
	scriptHead = 16 << 10 // bytes of a script that are searched
)

// scriptWord matches the words of a shell script, and its comments so that they can be skipped.
var scriptWord = regexp.MustCompile(`(?m)(^|\s)#.*|[^\s"'<>|&;()=]+`)

// finder collects the files of programs.
type finder struct {
	program job.Program // the one being searched
	seen    map[string]bool
	files   []job.StartFile
}

// commandLine adds the files that the words of p name.
func (f *finder) commandLine(p job.Program) {
	if dir, err := filepath.EvalSymlinks(p.Dir); err == nil { // ".." is relative to this one
		p.Dir = dir
	}
	f.program = p
	for i, word := range p.Argv {
		if namesHosts(p.Argv[:i]) {
			continue
		}
		f.add(word, true)
		if _, value, ok := strings.Cut(word, "="); ok {
			f.add(value, true)
		}
		if strings.Contains(word, " ") { // sh -c
			f.script(word)
		} else if i < commandWords && !strings.Contains(word, "/") {
			f.command(word)
		}
	}
}

// commandWords is how many words of a command line are looked up in PATH: a launcher and its options may
// precede the program.
const commandWords = 16

// namesHosts reports whether the word after before is a host file, which differs between allocations.
func namesHosts(before []string) bool {
	if len(before) == 0 {
		return false
	}
	option := strings.TrimLeft(before[len(before)-1], "-")
	return option == "hostfile" || option == "machinefile" || option == "f" && mpilib.IsLauncher(before[0])
}

func (f *finder) getenv(key string) string {
	for _, kv := range slices.Backward(f.program.Env) {
		if value, ok := strings.CutPrefix(kv, key+"="); ok {
			return value
		}
	}
	return ""
}

func (f *finder) abs(name string) string {
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	return filepath.Join(f.program.Dir, name)
}

// command adds the program of that name in PATH.
func (f *finder) command(name string) {
	for _, dir := range filepath.SplitList(f.getenv("PATH")) {
		if path := f.abs(filepath.Join(dir, name)); unix.Access(path, unix.X_OK) == nil {
			f.add(path, false)
			return
		}
	}
}

// script adds the programs that a script names by a literal path.
func (f *finder) script(text string) {
	for _, word := range scriptWord.FindAllString(text, -1) {
		if strings.Contains(word, "/") && !strings.ContainsAny(word, "#$") {
			f.add(word, false)
		}
	}
}

// add adds a program, with what it needs; with data, any regular file that is not empty.
func (f *finder) add(name string, data bool) {
	path := f.abs(name)
	if f.seen[path] || len(f.files) >= mostFiles || syspath.OfMachine(path) {
		return
	}
	at := resolved(path)
	if syspath.OfMachine(at) || syspath.OfSystem(at) {
		return
	}
	file, err := filever.Open(path)
	if err != nil {
		return
	}
	st, err := file.Stat()
	head := make([]byte, scriptHead)
	n, _ := file.Read(head) // nothing to protect in what cannot be read
	_ = file.Close()        // read only
	elf, script := bytes.HasPrefix(head, []byte("\x7fELF")), bytes.HasPrefix(head, []byte("#!")) || strings.HasSuffix(path, ".sh")
	code := elf || script
	if err != nil || n == 0 || !code && !data || code && !syspath.Replaceable(path) {
		return
	}
	f.seen[path] = true
	f.files = append(f.files, job.StartFile{Path: path, Size: st.Size(), Written: st.ModTime().UnixNano(), Code: code})
	if script {
		f.script(string(head[:n]))
	}
	if elf {
		for _, lib := range mpilib.Needed(at, f.program.Dir, f.getenv("LD_LIBRARY_PATH")) {
			f.add(lib, false)
		}
	}
}

// resolved returns path without symbolic links, or unchanged if it leads nowhere.
func resolved(path string) string {
	if to, err := filepath.EvalSymlinks(path); err == nil {
		return to
	}
	return path
}
