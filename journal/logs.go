package journal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// The output files of a batch job are restored by lam, and are among Config.Exempt. The journal records where the
// job writes to them by name, as lam sees only what comes through standard output and error.

// LogPolicy is what a rollback does about the lines that the job has added to a Log by name.
type LogPolicy string

// The policies.
const (
	LogLeave  LogPolicy = "leave"  // the caller has dealt with them
	LogCut    LogPolicy = "cut"    // they are set aside with all that follows
	LogReport LogPolicy = "report" // they are a finding, as others may write to the file
)

// Log is an output file of a job.
type Log struct {
	Files Config
	Path  string
}

func parseLength(text string) (length int64, rest string, ok bool) {
	number, rest, _ := strings.Cut(text, " ")
	length, err := strconv.ParseInt(number, 10, 64)
	return length, rest, err == nil
}

func (l Log) read(entry string) string {
	for _, place := range l.Files.Places() {
		if text, err := os.Readlink(filepath.Join(place, entry)); err == nil {
			return text
		}
	}
	return ""
}

// Declare says that the file is as at an epoch. It is called in every run, after KeepStart and before the job runs.
//
// Expected errors: those of the file system.
func (l Log) Declare(e job.Epoch, p LogPolicy) error {
	links := map[string]string{record.LogEntry(record.LogDeclared, l.Path): string(p)}
	if l.ByName() { // the job may still have it open
		links[record.LengthEntry(l.Path, e)] = record.LengthText(l.Path)
	}
	var errs []error
	for _, place := range l.Files.Places() {
		names, _ := vfs.List(unix.AT_FDCWD, place) // most places do not exist
		for _, name := range names {
			if links[name] != "" || strings.HasPrefix(name, record.LogEntry(record.LogLength, l.Path)+"@") || name == record.LogEntry(record.LogCut, l.Path) {
				errs = append(errs, os.Remove(filepath.Join(place, name)))
			}
		}
		for name, text := range links {
			if len(names) > 0 {
				errs = append(errs, os.Symlink(text, filepath.Join(place, name)))
			}
		}
	}
	return errors.Join(errs...)
}

// Declared reports whether the journal records anything of the file.
func (l Log) Declared() bool { return l.read(record.LogEntry(record.LogDeclared, l.Path)) != "" }

// ByName reports whether the job has ever opened the file for writing.
func (l Log) ByName() bool { return l.read(record.LogEntry(record.LogByName, l.Path)) != "" }

// Length returns the length before the job could write by name in an epoch; false if it could not.
func (l Log) Length(e job.Epoch) (int64, bool) {
	length, _, ok := parseLength(l.read(record.LengthEntry(l.Path, e)))
	return length, ok
}

// LastCut returns the length that a rollback of this run has cut the file to, and its claim; "" if none has.
func (l Log) LastCut() (length int64, claim string) {
	length, claim, _ = parseLength(l.read(record.LogEntry(record.LogCut, l.Path)))
	return length, claim
}

// logLengths calls do for each entry of logLength.
func logLengths(v *record.Volume, do func(entry string, e job.Epoch)) error {
	names, err := vfs.List(v.Store.Place.FD, ".")
	for _, name := range names {
		_, number, _ := strings.Cut(name, "@")
		if n, err := strconv.ParseInt(number, 10, 64); err == nil && strings.HasPrefix(name, record.LogLength) {
			do(name, job.Epoch(n))
		}
	}
	return err
}

// dropLogs removes the lengths of the epochs before one.
func dropLogs(v *record.Volume, before job.Epoch) error {
	return logLengths(v, func(entry string, e job.Epoch) {
		if e < before {
			_ = unix.Unlinkat(v.Store.Place.FD, entry, 0) // another node may be quicker
		}
	})
}

// backLogs applies the policies to what the job has written by name since an epoch. Every node may do so.
func backLogs(j *Journal, to job.Epoch, claim string) (notes []job.Note, err error) {
	v := j.Volumes[0]
	if j.onConflict != job.ConflictLeave { // a restart, for which the files were restored
		return nil, nil
	}
	moves, lengths := record.LogMoves(v.Store.Place.Path, to), map[string]int64{}
	if err := UndoLogMoves(j.Config, to, func(from, to string) error { return os.Rename(to, from) }); err != nil {
		return nil, err
	}
	err = logLengths(v, func(entry string, e job.Epoch) {
		text, _ := vfs.ReadLink(v.Store.Place.FD, entry)
		length, name, ok := parseLength(text)
		for _, m := range moves {
			if name == m.To {
				name = m.From
			}
		}
		if least, seen := lengths[name]; ok && e >= to && (!seen || length < least) {
			lengths[name] = length
		}
	})
	for name, length := range lengths {
		policy, _ := vfs.ReadLink(v.Store.Place.FD, record.LogEntry(record.LogDeclared, name))
		size, _, _ := parseLength(record.LengthText(name))
		switch {
		case size == length, LogPolicy(policy) == LogLeave:
		case size < length:
			notes = append(notes, job.Notef(job.NoteOutput, "%s was emptied, moved or removed after the checkpoint, and is not rolled back", name))
		case LogPolicy(policy) == LogReport:
			notes = append(notes, job.Notef(job.NoteOutput, "lines that the job has added to %s by name may be there twice: give each job its own output file", name))
		default:
			if note, err := cutLog(v, name, aside.Range{At: length, End: size}, claim); err != nil {
				return notes, err
			} else if note.Text != "" {
				notes = append(notes, note)
			}
		}
	}
	return notes, err
}

// cutLog removes the end of a file, unless another node does.
func cutLog(v *record.Volume, name string, r aside.Range, claim string) (job.Note, error) {
	entry, text := record.LogEntry(record.LogCut, name), fmt.Sprint(r.At, " ", claim)
	if errors.Is(unix.Symlinkat("-", v.Store.Place.FD, record.LogEntry(entry, claim)), unix.EEXIST) {
		return job.Note{}, nil
	}
	return outside.Discard(v.Store.AsideStore(), aside.Change{Path: name, Ranges: []aside.Range{r}, Do: func() error {
		_ = unix.Unlinkat(v.Store.Place.FD, entry, 0) // there may be none
		return errors.Join(unix.Symlinkat(text, v.Store.Place.FD, entry), unix.Truncate(name, r.At))
	}})
}

// LogWrites has all nodes list the paths that the job changes in dir, where the lists outlive the journals.
// It is called after KeepStart, before the job runs.
//
// Expected errors: those of the file system.
func LogWrites(c Config, dir string) error {
	var errs []error
	for _, place := range c.Places() {
		if err := os.Symlink(dir, filepath.Join(place, record.WriteLogLink)); !vfs.Absent(err) && !errors.Is(err, os.ErrExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// UndoLogMoves calls undo for each rename of a Log since an epoch, the newest first, and forgets it. It precedes the
// check for conflicts of a restart; a rollback within a run needs no call.
//
// Expected errors: those of undo.
func UndoLogMoves(c Config, since job.Epoch, undo func(from, to string) error) error {
	for _, place := range c.Places() {
		for _, m := range record.LogMoves(place, since) {
			if err := undo(m.From, m.To); err != nil && !vfs.Absent(err) {
				return err
			}
			_ = os.Remove(m.Entry) // another node may be quicker
		}
	}
	return nil
}
