// Package record holds what a supervisor reports about its ranks: Events to lamd, which
// follows them, and Exits in a file, which outlives the supervisor.
package record

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// Kinds of events (podapi.Event.Kind).
const (
	Started     = "started"      // a rank runs
	Ready       = "ready"        // MPI_Init of the job is about to end
	Exit        = "exit"         // a rank ended
	Abort       = "abort"        // MPI_Abort, or a rank that broke the PMI protocol
	Unserved    = "unserved"     // a rank uses an MPI that is not served here
	LeaseFrozen = "lease-frozen" // the lease ran out; ranks are stopped
	LeaseThawed = "lease-thawed" // it was renewed
	Silent      = "silent"       // the set of unreachable pods has changed
	Blocked     = "blocked"      // ranks wait for a reader of their output
	Unblocked   = "unblocked"    // it is read again
	NoInput     = "no-input"     // the job has started again, and nobody sends its standard input again
	Torn        = "torn"         // connections were left half-way; the ranks stay frozen until a recovery
	Overrun     = "overrun"      // ranks that were replaced have run on, and may have changed files
	JournalLoss = "journal-loss" // the journal of the job's files has lost something
	TakesPart   = "takes-part"   // programs want to be asked before a checkpoint
	Waits       = "waits"        // a checkpoint waits for such a program
	Objects     = "objects"      // such a program did not handle a checkpoint or a recovery properly
	Warning     = "warning"      // for the user; the ranks run on
)

// Events is the stream of what a supervisor reports upwards. Safe for
// concurrent use.
type Events struct {
	mu      sync.Mutex // guards below
	events  []podapi.Event
	changed chan struct{} // closed and replaced when an event comes
	inc     job.Incarnation
	warned  []string
}

// NewEvents returns a log without events; the next ones are of incarnation inc.
func NewEvents(inc job.Incarnation) *Events {
	return &Events{changed: make(chan struct{}), inc: inc}
}

// Add appends an event and numbers it.
func (l *Events) Add(e podapi.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e.Seq, e.Incarnation = uint64(len(l.events))+1, l.inc
	l.events = append(l.events, e)
	close(l.changed)
	l.changed = make(chan struct{})
}

// Warn adds a Warning, unless it is a repeat or one too many. text may come from a rank.
func (l *Events) Warn(text string) {
	text = strings.Join(strings.FieldsFunc(strings.ToValidUTF8(text, "?"), func(r rune) bool { return !unicode.IsPrint(r) }), " ")
	l.mu.Lock()
	news := usertext.IsNews(l.warned, text)
	if news {
		l.warned = append(l.warned, text)
	}
	l.mu.Unlock()
	if news {
		l.Add(podapi.Event{Kind: Warning, Text: text})
	}
}

// SetIncarnation sets the incarnation of subsequent events.
func (l *Events) SetIncarnation(inc job.Incarnation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inc = inc
}

// From returns the events with numbers >= seq; if there are none it waits.
func (l *Events) From(ctx context.Context, seq uint64) ([]podapi.Event, error) {
	for {
		l.mu.Lock()
		changed := l.changed
		var out []podapi.Event
		if i := max(seq, 1) - 1; i < uint64(len(l.events)) {
			out = slices.Clone(l.events[i:])
		}
		l.mu.Unlock()
		if len(out) > 0 {
			return out, nil
		}
		if !wait.For(ctx, changed) {
			return nil, ctx.Err()
		}
	}
}

// Exits records how ranks ended, in memory and in exits.json. Safe for
// concurrent use.
type Exits struct {
	path string

	mu    sync.Mutex // guards below
	exits map[job.Rank]job.Exit
}

// exitsFormat is the version of exits.json. Version 1 is an array, and has no place for the number.
const exitsFormat statefile.Format = 1

// NewExits returns records that are kept in the file path.
func NewExits(path string) *Exits {
	return &Exits{path: path, exits: map[job.Rank]job.Exit{}}
}

// Add records the end of a rank. The record in memory is kept even if the write to disk fails.
func (b *Exits) Add(e job.Exit) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.exits[e.Rank] = e
	return b.save()
}

// Reset replaces all records: a rollback brings ended ranks back.
func (b *Exits) Reset(exits map[job.Rank]job.Exit) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.exits = maps.Clone(exits)
	if b.exits == nil {
		b.exits = map[job.Rank]job.Exit{}
	}
	return b.save()
}

// save writes the file. Precondition: mu is held.
func (b *Exits) save() error {
	list := slices.SortedFunc(maps.Values(b.exits), func(x, y job.Exit) int { return int(x.Rank) - int(y.Rank) })
	if err := exitsFormat.Replace(b.path, list); err != nil {
		return fmt.Errorf("record exits: %w", err)
	}
	return nil
}

// All returns a copy of the records.
func (b *Exits) All() map[job.Rank]job.Exit {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.exits)
}
