package streams

import (
	"bytes"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
)

// mostMoved bounds the bytes of others that a rollback moves up in a log.
const mostMoved = 16 << 20

// RollBack removes from the shared logs what the program has written since from, or since its first start if that
// is nil, and records their writers from now on. It returns notes on the output that may be there twice. The
// step has to be saved afterwards, and the program must not run if there is a Refusal.
func (t *Streams) RollBack(from *ledger.Mark, afresh bool) []job.Note {
	r, start := &t.step.Record, map[int]ledger.LogMark{}
	if t.step.Notes = nil; afresh { // the earlier output does not come again
		clear(t.replays)
	}
	for _, l := range t.logs {
		was, known := t.logMark(l.file, from)
		if was.Incomplete {
			t.note(job.NoteOutput, "%s may lack lines that the job added by name during the checkpoint", l.path)
		}
		if l.shared {
			t.rollBackShared(l, was, known && l.path == was.Path && !t.Config.Exact && !l.refilled, afresh)
		} else if t.Config.Relayed {
			l.record = &Appends{log: l.reader}
		}
		if t.refusal != nil {
			return t.step.Notes
		}
		if from != nil {
			t.moveToAlias(l, was)
		}
		start[l.number], _ = l.mark() // the first checkpoint reports the error
	}
	if from == nil {
		r.StartLogs, from = start, &ledger.Mark{Outputs: t.earlierStart}
	}
	return append(t.step.Notes, t.duplicates(from, t.Config.Exact)...)
}

// Refusal returns the *aside.RoomError that has stopped RollBack, or nil.
func (t *Streams) Refusal() error { return t.refusal }

func (t *Streams) note(kind job.NoteKind, format string, args ...any) {
	t.step.Notes = append(t.step.Notes, job.Notef(kind, format, args...))
}

// rollBackShared is RollBack for one log. ran says that the program may have written to it since the mark.
func (t *Streams) rollBackShared(l *log, was ledger.LogMark, ran, afresh bool) {
	a := openAppends(appendsPath(t.step.Dir, l.number), l.reader)
	a.importReleased(filepath.Join(t.step.Dir, fmt.Sprint("appended.", l.number)))
	l.record = a
	size, rest := sizeOf(l.reader), t.unrecordedWriter(l)
	if !a.current() {
		a.add(0, size, byUnknown, stopped)
	}
	settled := a.last().End
	if ran && size+was.Size > 0 {
		spans := a.between(was.Size, size, rest)
		if !l.intact || afresh && !l.private && hasWriter(spans, byProgram) || !t.removeOwn(l, spans) {
			if t.refusal != nil { // the next attempt must tell the program's lines from the messages that follow
				a.add(min(settled, size), size, rest, stopped)
				a.close()
				return
			}
			t.noteRepeated(l.path)
		}
		settled = min(settled, was.Size)
	}
	t.watchWriters(l, settled)
}

func appendsPath(step string, number int) string {
	return filepath.Join(step, fmt.Sprint("appends.", number))
}

func (t *Streams) noteRepeated(path string) {
	t.note(job.NoteOutput, "what the job wrote to %s in an earlier run may be there twice (give it a file of its own, with >, or with its id in the name, as by %%j or %%A_%%a)", path)
}

// watchWriters records the writers of a log from now on. Its bytes after settled are not the program's.
func (t *Streams) watchWriters(l *log, settled int64) {
	a, size := l.record, sizeOf(l.reader)
	a.add(min(settled, size), size, byOutsider, writing)
	if t.Config.Relayed {
		t.unwatch = append(t.unwatch, a.close)
	} else if w, err := t.newWatch(l); err == nil { // else all that follows is unknown
		t.unwatch = append(t.unwatch, w.start(), a.close)
	}
}

// unrecordedWriter returns who has written the bytes after the record of a log.
func (t *Streams) unrecordedWriter(l *log) writer {
	last := l.record.last()
	st, err := l.Stat()
	if err != nil {
		return byUnknown
	}
	since := time.Duration(st.ModTime().UnixNano() - last.Modified)
	switch {
	case last.Then == stopped:
		return byOutsider
	case last.Then == streaming && 0 <= since && since <= streamingSlack:
		return byProgram
	case last.Then == silent && sameEnd(t.own[2], l.File) && onlyMessages(l.path, last.End, st.Size()): // about the kill
		return byOutsider
	}
	return byUnknown
}

// removeOwn takes the job's bytes out of the spans at the end of a log, after it has set all of them aside. It
// reports whether none is left.
func (t *Streams) removeOwn(l *log, spans []span) bool {
	named := t.named(l)
	opensIt := named.ByName() || !named.Declared()
	doubtful := func(s span) bool { return s.By == byUnknown || s.By == byName && opensIt }
	if slices.ContainsFunc(spans, doubtful) && !l.private {
		return false
	}
	own := func(s span) bool { return s.By == byProgram || doubtful(s) }
	first := slices.IndexFunc(spans, own)
	if first < 0 {
		return true
	}
	var stays bytes.Buffer
	for _, s := range spans[first:] {
		if own(s) {
			continue
		}
		if _, err := io.CopyN(&stays, io.NewSectionReader(l.reader, s.At, mostMoved-int64(stays.Len())), s.End-s.At); err != nil {
			return false
		}
	}
	remote := !filesys.KindOf(int(l.Fd())).Local()
	if !l.private && (remote && hasWriter(spans, byName) || othersWriteTo(l.File, t.Config.Caller)) { // their next line could be lost
		return false
	}
	var cut bool
	if cut, t.refusal = t.step.truncate(l.path, spans[len(spans)-1].End, spans[first].At, aside.Unknown); !cut {
		return false
	}
	_, err := stays.WriteTo(l.File)
	return err == nil
}
