// Package hostfile reads lists of hosts: the host files of Hydra ("host:4"), Open MPI
// ("host slots=4 max_slots=8"), LAM ("host cpu=4"), Grid Engine ("host 4 queue binding") and
// PBS (a line for each process), the ranges of Slurm ("n[1-3,5]"), all of them in one file
// if need be, and the lists behind mpirun's -H. The word "spare" on a line keeps its hosts
// free of ranks until one is lost.
//
// The package only parses. It does not know which nodes exist.
package hostfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/base/usertext"
)

// Limits on what is read, so that a wrong file cannot take all memory.
const (
	maxLine  = 64 << 10 // bytes
	maxFile  = 16 * usertext.MiB
	maxNames = 1 << 22 // with repetitions
	maxHosts = 1 << 16
	maxSlots = 1 << 16
)

// Entry is one host. Slots 0 means that the file does not say. Line counts
// from 1, 0 for an entry of a list.
type Entry struct {
	Host  string
	Slots int
	Spare bool
	Line  int

	Max         int    // ranks that it may get when oversubscribed, 0: any number
	User        string // to log in as, "": the same as here
	Unscheduled bool   // a member of the cluster that runs no ranks
}

// Login returns the host as ssh takes it.
func (e Entry) Login() string {
	if e.User == "" {
		return e.Host
	}
	return e.User + "@" + e.Host
}

// Error is a fault in a host file. Line is 0 where the fault is the file's
// as a whole, or a list's.
type Error struct {
	File string
	Line int
	Text string
}

// Error implements error: "FILE:LINE: TEXT".
func (e *Error) Error() string {
	if e.Line == 0 {
		return e.File + ": " + e.Text
	}
	return fmt.Sprintf("%s:%d: %s", e.File, e.Line, e.Text)
}

// Read reads the host file path.
//
// Expected errors: *Error, also when the file cannot be read.
func Read(path string) ([]Entry, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, &Error{File: path, Text: "cannot be read: " + cause(err)}
	}
	defer func() { _ = f.Close() }()
	return Parse(path, f)
}

// cause drops the path that os errors repeat.
func cause(err error) string {
	var e *os.PathError
	if errors.As(err, &e) {
		err = e.Err
	}
	return err.Error()
}

// Parse reads a host file; name is what errors call it. Hosts keep the order
// of their first line; the slots of a host that is named again are added up. Where that
// happens without numbers, every line without one is a slot.
//
// Expected errors: *Error.
func Parse(name string, r io.Reader) ([]Entry, error) {
	l := list{name: name, at: make(map[string]int)}
	text, err := usertext.Read(r, maxFile)
	if err != nil {
		return nil, l.fail("cannot be read: %s", cause(err))
	}
	for line := range strings.Lines(text) {
		if l.line++; len(line) > maxLine {
			return nil, l.fail("the line is longer than %d bytes", maxLine)
		}
		if err := l.addLine(wordsOf(line)); err != nil {
			return nil, err
		}
	}
	if len(l.entries) == 0 {
		l.line = 0
		return nil, l.fail("names no host")
	}
	l.count()
	return l.entries, nil
}

// ParseList reads hosts separated by commas, "a:2,n[1-3],b"; name is what
// errors call the list ("--host").
//
// Expected errors: *Error.
func ParseList(name, text string) ([]Entry, error) {
	l := list{name: name, at: make(map[string]int)}
	if err := l.addLine([]string{text}); err != nil {
		return nil, err
	}
	if len(l.entries) == 0 {
		return nil, l.fail("names no host")
	}
	l.count()
	return l.entries, nil
}

// list collects entries.
type list struct {
	name    string
	line    int
	names   int // read so far
	entries []Entry
	at      map[string]int // host -> index in entries
	plain   []int          // how often each of entries is named without slots
}

// count gives hosts the slots that their lines stand for.
func (l *list) count() {
	if slices.Max(l.plain) < 2 {
		return
	}
	for i, n := range l.plain {
		if e := &l.entries[i]; n > 0 && !e.Spare {
			e.Slots = n
		}
	}
}

func (l *list) fail(format string, args ...any) error {
	return &Error{File: l.name, Line: l.line, Text: fmt.Sprintf(format, args...)}
}

// addLine adds the hosts of one line: names separated by commas, then their attributes.
func (l *list) addLine(words []string) error {
	if len(words) == 0 {
		return nil
	}
	for _, hosts := range splitList(words[0]) {
		if err := l.addHosts(hosts, words[1:]); err != nil {
			return err
		}
	}
	return nil
}

func (l *list) add(e Entry) error {
	if l.names++; l.names > maxNames {
		return l.fail("more than %d names", maxNames)
	}
	if i, known := l.at[e.Host]; known {
		if l.entries[i].Unscheduled != e.Unscheduled || l.entries[i].User != e.User {
			return l.fail("%s: named before with another user or schedule", e.Host)
		}
		if l.entries[i].Spare != e.Spare {
			return l.fail("%s: both a spare and not", e.Host)
		}
		sum := l.entries[i].Slots + e.Slots
		if e.Slots == 0 {
			l.plain[i]++
		}
		if (l.entries[i].Slots == 0) != (e.Slots == 0) {
			return l.fail("%s: named twice, but with slots only once", e.Host)
		}
		if max(sum, l.plain[i]) > maxSlots {
			return l.fail("%s: more than %d slots", e.Host, maxSlots)
		}
		if old := &l.entries[i]; old.Max+e.Max > 0 {
			old.Max = max(old.Max, old.Slots) + max(e.Max, e.Slots)
		}
		l.entries[i].Slots = sum
		return nil
	}
	if len(l.entries) == maxHosts {
		return l.fail("more than %d hosts", maxHosts)
	}
	l.at[e.Host] = len(l.entries)
	l.entries = append(l.entries, e)
	l.plain = append(l.plain, 0)
	if e.Slots == 0 {
		l.plain[len(l.plain)-1] = 1
	}
	return nil
}
