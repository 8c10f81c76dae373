package mpirun

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/lampause/lampause/job"
)

// style says where the output of the ranks goes, and what is in front of its lines.
type style struct {
	prefix string    // %r stands for the rank
	tag    bool      // Open MPI's "[1,RANK]<stdout>:"
	stamp  bool      // the time
	files  [3]string // by descriptor: names, %r stands for the rank; "": those of mpirun
	merge  bool      // the standard error goes to the standard output
}

// rankPrefix is what -l puts in front of lines, as hydra does.
const rankPrefix = "[%r] "

// filesOf is what --output-filename NAME asks for.
func filesOf(name string) [3]string {
	if name == "" {
		return [3]string{}
	}
	return [3]string{1: name + ".%r.out", 2: name + ".%r.err"}
}

// ofRank puts the rank into a pattern.
func ofRank(pattern string, r job.Rank) string {
	return strings.NewReplacer("%r", fmt.Sprint(r), "%%", "%").Replace(pattern)
}

// checkPattern refuses placeholders whose value would change when a node is replaced.
func checkPattern(v string) error {
	for _, code := range strings.Split(strings.ReplaceAll(v, "%%", ""), "%")[1:] {
		if !strings.HasPrefix(code, "r") {
			return fmt.Errorf("%q: only %%r, the rank, stays the same when a node is replaced", v)
		}
	}
	return nil
}

// label returns what makes the beginning of a line of descriptor fd, nil for none.
func (s style) label(fd int) func(job.Rank) string {
	if !s.tag && !s.stamp && s.prefix == "" {
		return nil
	}
	stream := []string{1: "stdout", 2: "stderr"}[fd]
	return func(r job.Rank) string {
		text := ""
		if s.stamp {
			text = time.Now().Format(time.ANSIC)
		}
		if s.tag {
			text += fmt.Sprintf("[1,%d]", r)
		}
		if text != "" {
			text += "<" + stream + ">:"
		}
		return text + ofRank(s.prefix, r)
	}
}

// open returns the sink for descriptor fd and a function that closes it; the files in to are closed
// once both descriptors are. Files are created at the first output, and an error from them ends the
// job.
func (s style) open(fd int, own io.Writer, reached func(job.Rank, int64), to logs) (out sink, shown *mux, end func() error) {
	name := s.files[fd]
	switch {
	case name == "":
		m := newMux(own, s.label(fd), isTerminal(own), reached)
		return m, m, m.close
	case !strings.Contains(name, "%r"):
		m := newMux(to.file(ofRank(name, 0)), s.label(fd), false, reached)
		return m, m, m.close
	case filepath.Clean(s.files[1]) == filepath.Clean(s.files[2]):
		l := &lines{open: func(r job.Rank) *mux { return newMux(to.file(ofRank(name, r)), nil, false, reached) }, of: map[job.Rank]*mux{}}
		return l, nil, l.close
	}
	f := newFiles(name, reached)
	return f, nil, f.close
}

// logs are the files that several streams write to, by name: all ranks, or both streams of
// one, or all of them.
type logs map[string]*oneFile

func (l logs) file(path string) *oneFile {
	path = filepath.Clean(path)
	if l[path] == nil {
		l[path] = &oneFile{path: path}
	}
	return l[path]
}

// close closes all files.
func (l logs) close() (err error) {
	for _, f := range l {
		err = errors.Join(err, f.close())
	}
	return err
}

// oneFile is a file of logs.
type oneFile struct {
	path string
	file *os.File
}

// Write implements io.Writer.
func (f *oneFile) Write(b []byte) (n int, err error) {
	if f.file == nil {
		if f.file, err = os.Create(f.path); err != nil {
			return 0, fmt.Errorf("output file: %w", err)
		}
	}
	return f.file.Write(b)
}

// close closes the file, which exists even if nothing was written.
func (f *oneFile) close() error {
	if _, err := f.Write(nil); err != nil {
		return err
	}
	return f.file.Close()
}

// outputOptions are the options about output.
func outputOptions() []option {
	pattern := func(to func(*options) *string) func(*options, []string) error {
		return one(func(o *options, v string) error {
			*to(o) = v
			return checkPattern(v)
		})
	}
	return []option{
		{names: []string{"l", "label", "prepend-rank"}, help: "begin every line with \"[RANK] \"", set: flag(func(o *options) { o.style.prefix = rankPrefix })},
		{names: []string{"prepend-pattern"}, values: []string{"TEXT"}, help: "begin every line with TEXT, in which %r is the rank", set: pattern(func(o *options) *string { return &o.style.prefix })},
		{names: []string{"tag-output"}, help: "begin every line with \"[1,RANK]<stdout>:\"", set: flag(func(o *options) { o.style.tag = true })},
		{names: []string{"timestamp-output"}, help: "begin every line with the time", set: flag(func(o *options) { o.style.stamp = true })},
		{names: []string{"output-filename"}, values: []string{"NAME"}, help: "write the output to NAME.RANK.out and NAME.RANK.err", set: one(func(o *options, v string) error {
			o.style.files = filesOf(strings.ReplaceAll(v, "%", "%%"))
			return nil
		})},
		{names: []string{"outfile-pattern"}, values: []string{"FILE"}, help: "write the standard output to FILE, in which %r is the rank", set: pattern(func(o *options) *string { return &o.style.files[1] })},
		{names: []string{"errfile-pattern"}, values: []string{"FILE"}, help: "the same for the standard error", set: pattern(func(o *options) *string { return &o.style.files[2] })},
		{names: []string{"merge-stderr-to-stdout"}, help: "print the standard error of the ranks on the standard output", set: flag(func(o *options) { o.style.merge = true })},
		{names: []string{"stdin"}, values: []string{"RANK|none"}, help: "which rank reads the standard input (default 0)", set: one(stdinOption)},
	}
}
