package streams

import (
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// Exempt returns the patterns that keep a journal away from the output files: those of m, which may be nil, or else
// the ones that are open.
func (t *Streams) Exempt(m *ledger.Mark) (patterns []string) {
	var paths []string
	for _, l := range t.logs {
		paths = append(paths, l.path, l.state.Given)
	}
	for _, f := range t.files {
		if f.owner == ofScript && f.appends && !t.Config.Cluster {
			paths = append(paths, f.path)
		}
	}
	if m != nil {
		for _, l := range m.Logs {
			paths = append(paths, l.Path, l.Given)
		}
	}
	for _, path := range paths {
		if path != "" {
			patterns = append(patterns, job.ExemptPath(path))
		}
	}
	return patterns
}

// Declare has the step's journal record where the job writes to its logs by name, from epoch e on.
func (t *Streams) Declare(e job.Epoch) {
	for _, l := range t.logs {
		policy := journal.LogLeave
		if t.Config.Relayed && (!l.shared || l.private) {
			policy = journal.LogCut
		} else if t.Config.Cluster {
			policy = journal.LogReport
		}
		_ = t.named(l).Declare(e, policy) // then lines of unknown writers count as the job's
	}
}

func (t *Streams) named(l *log) journal.Log {
	return journal.Log{Files: t.step.Record.Files, Path: l.path}
}

// Relay is what the writer of a relayed log needs.
type Relay struct {
	Record *Appends
	Log    journal.Log
}

// Relays returns those by descriptor.
func (t *Streams) Relays() map[int]Relay {
	all := map[int]Relay{}
	for _, l := range t.logs {
		all[l.number] = Relay{l.record, t.named(l)}
	}
	return all
}

// Extend moves the marks of relayed logs over the lines that the job has added by name until it was frozen for
// epoch e, as those marks are taken earlier.
func (t *Streams) Extend(m *ledger.Mark, e job.Epoch) {
	for _, l := range t.logs {
		if !t.Config.Relayed {
			return
		}
		now, _ := l.mark() // it has just succeeded
		if m.Last {        // the relay is held, and the job has stopped
			m.Logs[l.number] = now
			continue
		}
		at, end, named := m.Logs[l.number], now.Size, t.named(l)
		if length, ok := named.Length(e); ok {
			end = min(end, length)
		}
		spans := l.record.between(at.Size, end, byName)
		for len(spans) > 0 && spans[0].By != byProgram {
			at.Size, spans = spans[0].End, spans[1:]
		}
		at.Sum, at.Incomplete = l.sum(at.Size), hasWriter(spans, byName)
		if named.ByName() {
			m.Logs[l.number] = at
		}
	}
}
