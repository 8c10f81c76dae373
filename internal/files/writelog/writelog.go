// Package writelog records which files a program has written or removed, in a directory that outlives its
// journal. Each recording process has a file of its own there, with one entry for each change of a path's
// state: '+' or '-', the path, and a NUL.
package writelog

import (
	"cmp"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
)

// maxEntries bounds the file of one process.
const maxEntries = 200_000

// Writer appends to a log. It is safe for concurrent use, and a nil Writer records nothing. It reports no
// errors, as they must not reach the program.
type Writer struct {
	mu      sync.Mutex
	file    *os.File
	last    map[string]string // the latest entry's sign, by path
	entries int
}

// Create begins a log in dir. It returns nil if that fails.
func Create(dir string) *Writer {
	f, err := os.OpenFile(filepath.Join(dir, rand.Text()), os.O_WRONLY|os.O_CREATE|os.O_EXCL|os.O_APPEND, 0o600)
	if err != nil {
		return nil
	}
	return &Writer{file: f, last: map[string]string{}}
}

// Wrote records that the program creates or changes path.
func (w *Writer) Wrote(path string) { w.add("+", path) }

// Changed is Wrote for a write that is noticed late, or through a descriptor. It does not undo the removal of that name.
func (w *Writer) Changed(path string) { w.add("", path) }

// Removed records that the program removes or renames path.
func (w *Writer) Removed(path string) { w.add("-", path) }

func (w *Writer) add(sign, path string) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if sign == "" && w.last[path] == "-" {
		return
	}
	sign = cmp.Or(sign, "+")
	// In a full log, known paths can still become removed: else they would seem lost.
	if last := w.last[path]; last == sign || w.entries >= maxEntries && last != "+" {
		return
	}
	w.last[path] = sign
	w.entries++
	_, _ = w.file.WriteString(sign + path + "\x00")
}

// Close ends the log.
func (w *Writer) Close() {
	if w != nil {
		w.file.Close()
	}
}

// Log has the paths that a program has touched, with true for those that it cannot have removed since.
type Log map[string]bool

// Read merges the logs in dir. A missing directory has none.
//
// Expected errors: those of the file system.
func Read(dir string) (Log, error) {
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	all, everRemoved := Log{}, map[string]bool{}
	for _, f := range files {
		text, err := os.ReadFile(filepath.Join(dir, f.Name()))
		if err != nil {
			return nil, err
		}
		one, entries := Log{}, strings.Split(string(text), "\x00")
		for _, e := range entries[:len(entries)-1] { // the last one is empty or incomplete
			if len(e) > 1 && e[1] == '/' {
				one[e[1:]] = e[0] == '+'
				everRemoved[e[1:]] = everRemoved[e[1:]] || e[0] == '-'
			}
		}
		for path, exists := range one { // the order between processes is unknown
			before, known := all[path]
			all[path] = exists && (before || !known)
		}
	}
	for path := range all {
		for dir := filepath.Dir(path); dir != "/" && all[path]; dir = filepath.Dir(dir) {
			all[path] = !everRemoved[dir]
		}
	}
	return all, nil
}

// Lookup returns the entry for path, or else for the nearest directory above it, which was renamed or removed.
func (l Log) Lookup(path string) (exists, touched bool) {
	for p := path; len(p) > 1; p = filepath.Dir(p) {
		if exists, touched = l[p]; touched {
			return exists && p == path, true
		}
	}
	return false, false
}
