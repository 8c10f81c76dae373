// Package aside guards the users' data when a job's files are rolled back. Every truncation,
// replacement and removal goes through Store.Apply, which discards only what is known to be the job's
// own, leaves alone what somebody else wrote, and keeps a copy of the rest.
//
// A store is a directory with two files for each item: ID holds the bytes, and ID.json says where they
// came from. It exists only while it has items. Several nodes may use one store at a time.
package aside

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/lampause/lampause/job"
)

// Prefix begins the name of a store; the key of the job's files follows.
const Prefix = ".lampause.aside-"

// leastCost is what an item counts against the budget at least. It bounds the number of files.
const leastCost = 64 << 10

// Writer says who wrote the bytes that a change discards.
type Writer int

// The writers, and what Apply does for each.
const (
	Unknown   Writer = iota // make the change only after a copy within the budget
	Job                     // make the change
	Other                   // keep a copy within the budget, as the resumed job may overwrite the file; change nothing
	Overruled               // somebody else, but the user asked for the change: make it only after a copy, whatever the budget
)

// Range is the bytes of a file from At up to End.
type Range struct {
	At  int64 `json:"at"`
	End int64 `json:"end"`
}

// Change is a truncation, replacement or removal of a regular file.
type Change struct {
	Path    string  // absolute, as the user knows the file
	File    string  // leads to the file, such as /proc/self/fd/5; "" for Path
	Ranges  []Range // what is discarded, ascending; nil for the whole file
	Removes bool    // Do takes the file's name and leaves its contents, so a hard link keeps them
	Frees   int64   // bytes that Do frees on the store's disk
	Writer  Writer
	Do      func() error
}

// Outcome is what Apply did.
type Outcome struct {
	Left   bool  // the change was not made
	Item   *Item // the copy; nil for none
	Unkept error // why there is no copy although one was due; the user has to be told
}

// Store is where a job's discarded bytes are kept. It is not safe for concurrent use.
type Store struct {
	Dir   string
	Limit int64                   // the budget in bytes; 0: none
	Room  func(bytes int64) error // refuses a copy that takes more than the disk can spare; may be nil

	used            int64
	counted, pruned bool
}

// Apply makes a change as far as its Writer allows.
//
// Expected errors: that of Do; *RoomError, or ErrUnkept with any other reason, and nothing was changed.
func (s *Store) Apply(c Change) (Outcome, error) {
	out := Outcome{Left: c.Writer == Other}
	if c.Writer != Job {
		c.File = cmp.Or(c.File, c.Path)
		out.Item, out.Unkept = s.keep(c)
	}
	switch {
	case out.Left:
		return out, nil
	case LacksRoom(out.Unkept):
		return Outcome{Left: true}, out.Unkept
	case out.Unkept != nil:
		return Outcome{Left: true}, fmt.Errorf("%w: %w", ErrUnkept, out.Unkept)
	}
	return out, c.Do()
}

// ErrUnkept says that data which may be somebody else's stays, because there is no copy of it.
var ErrUnkept = errors.New("somebody else may have written to it, and it could not be set aside")

// ErrLimit says that a copy does not fit into the budget.
var ErrLimit = errors.New("over the limit for data that is set aside (--files-aside-limit)")

// Exceeds reports whether a copy is larger than the whole budget, so that room on the disk would not help.
func (s *Store) Exceeds(bytes int64) bool { return s.Limit > 0 && bytes > s.Limit }

// reserve takes bytes from the budget. It makes room only by dropping what is in its file again.
func (s *Store) reserve(bytes int64) error {
	limit, cost := s.Limit, max(bytes, leastCost)
	if limit == 0 {
		return nil
	}
	if !s.counted {
		items, err := List(s.Dir)
		if err != nil {
			return err
		}
		s.used, s.counted = 0, true
		for _, it := range items {
			s.used += max(it.Bytes, leastCost)
		}
	}
	if s.used+bytes <= limit {
		s.used += cost
		return nil
	}
	if s.pruned || bytes > limit {
		return fmt.Errorf("%s: %w of %s", job.SizeText(bytes), ErrLimit, job.SizeText(limit))
	}
	s.pruned, s.counted = true, false
	if err := prune(s.Dir, func(it Item) bool { return !it.Others }); err != nil {
		return err
	}
	return s.reserve(bytes)
}
