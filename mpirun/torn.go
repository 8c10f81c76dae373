package mpirun

import (
	"bytes"
	"slices"
	"time"

	"github.com/zeebo/xxh3"
)

// Limits of torn.
const (
	tornHeldBytes = 16 << 20        // of lines that are held back
	tornSearches  = 20_000          // lines that are searched for pieces after a rollback
	tornPieceMax  = 512             // length of a piece
	tornWait      = 3 * time.Second // how long lines are held back while no piece is found
)

// torn handles lines that a launcher has cut and mixed with those of other ranks. It cuts them at other
// places after a rollback, so neither they nor their whole versions match the surplus. Lines without a
// match are therefore held back during a replay. They are dropped if some are torn and together they
// have exactly the bytes of the surplus; otherwise they are printed, and torn ones are an error.
type torn struct {
	holding  bool
	held     []byte
	balance  [256]int // how often each byte is in the surplus, less how often it is in held
	pieces   []uint64 // lines of the surplus that have a part in common with a line without a match
	previous []byte   // the last line without a match
	searches int      // that are left
}

// rolledBack begins to hold lines back.
func (t *torn) rolledBack() {
	if !t.holding {
		t.holding, t.balance = true, [256]int{}
	}
	t.searches = tornSearches
}

// count adds the bytes of a line to the balance, or subtracts them.
func (t *torn) count(line []byte, sign int) {
	for i := 0; t.holding && i < len(line); i++ {
		t.balance[line[i]] += sign
	}
}

// search looks in the surplus for the end of a line without a match, and for that line joined to the one
// before.
func (t *torn) search(line []byte, surplus map[uint64]uint32) {
	if t.searches == 0 {
		return
	}
	t.searches--
	look := func(piece []byte) {
		if key := xxh3.Hash(piece); surplus[key] > 0 && len(t.pieces) < tornSearches {
			t.pieces = append(t.pieces, key)
		}
	}
	// A number in front may just have more digits than before.
	number := len(line) - len(bytes.TrimLeft(bytes.TrimLeft(line, " \t"), "+-.0123456789"))
	for i := max(number+1, len(line)-tornPieceMax); i < len(bytes.TrimRight(line, " \t\r\n")); i++ {
		look(line[i:])
	}
	if len(t.previous) > 0 && number < len(line)-1 {
		look(append(t.previous, line...))
	}
	t.previous = append(t.previous[:0], line[:len(line)-1]...)
}

// found reports whether the surplus has torn lines, or the whole versions of torn ones.
func (t *torn) found(surplus map[uint64]uint32) bool {
	return slices.ContainsFunc(t.pieces, func(key uint64) bool { return surplus[key] > 0 })
}

// hold is filter while lines are held back. It returns how many bytes of lines it has handled.
func (d *dedup) hold(at int64, lines []byte) (n int, err error) {
	t := d.torn
	for line := range bytes.Lines(lines) {
		if t.count(line, -1); !d.match(line) {
			t.held = append(t.held, line...)
		}
		n += len(line)
		if t.balance == [256]int{} && t.found(d.Surplus) {
			t.held, t.pieces, d.Surplus = nil, nil, nil
		}
		if len(d.Surplus) == 0 || at+int64(n) >= d.Reached || len(t.held) > tornHeldBytes {
			return n, d.release(at + int64(n))
		}
	}
	return n, nil
}

// release prints the lines that were held back, all of which precede an offset.
func (d *dedup) release(offset int64) error {
	if d.torn == nil || !d.torn.holding {
		return nil
	}
	held := d.torn.held
	d.torn.holding, d.torn.held, d.dropped = false, nil, true
	return d.printLines(max(offset-int64(len(held)), 0), held)
}

// release prints the lines that are held back: all, or those of streams without a sign of torn lines.
func (r *replay) release(all bool) error {
	for _, s := range r.streams {
		if s.holds() && (all || !s.torn.found(s.Surplus)) {
			if err := s.release(s.Next - int64(len(s.History.unfinished()))); err != nil {
				return err
			}
		}
	}
	return nil
}

// holds reports whether lines are held back.
func (d *dedup) holds() bool { return d.torn != nil && len(d.torn.held) > 0 }
