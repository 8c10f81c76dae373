package mpirun

import (
	"bytes"
	"iter"

	"github.com/zeebo/xxh3"

	"github.com/lampause/lampause/job"
)

// dedup prints each line of one stream as often as the job has written it, however often the job was
// rolled back. The lines that a rollback discards become the surplus, and a line that arrives is
// printed unless it can be taken from there. So their order does not matter, which differs from run
// to run where a launcher or a shell merges the output of several processes.
type dedup struct {
	History history           `json:"history"`
	Next    int64             `json:"next"`    // offset of the next byte; below History.kept after a long rollback
	Reached int64             `json:"reached"` // the highest Next before a rollback
	Skip    int64             `json:"skip"`    // an earlier client has printed the bytes below
	Surplus map[uint64]uint32 `json:"surplus"` // how often, by the hash of the line
	Open    []byte            `json:"open"`    // the unfinished line that the sink has
	OpenAt  int64             `json:"open_at"` // its offset
	Block   []byte            `json:"block"`   // arrived below History.kept, and waits for its checksum

	Unchecked bool `json:"unchecked"` // bytes were dropped without a comparison, and no equal block has followed
	Repeated  bool `json:"repeated"`  // lines could not be compared, and differ

	rank     job.Rank
	to       sink
	torn     *torn // nil unless a launcher's stream was rolled back
	diverged bool  // lines were printed since the last rollback
	dropped  bool  // lines were dropped since the sink last learned its offset
}

// replaying reports whether the job has yet to repeat what it printed before a rollback.
func (d *dedup) replaying() bool {
	return d.Next < d.Reached && (len(d.Surplus) > 0 || d.Next < d.History.kept())
}

// surplus counts the lines that were printed, rolled back and not written again.
func (d *dedup) surplus() (n int) {
	for _, count := range d.Surplus {
		n += int(count)
	}
	return n
}

// seek sets the offset of the next byte: back after a rollback, forward over bytes that are not
// available.
func (d *dedup) seek(offset int64) error {
	h := &d.History
	d.Reached, d.Next, d.Block = max(d.Reached, d.Next), offset, nil
	d.diverged = false
	if offset > h.end() || d.Skip > 0 {
		*h = history{Start: offset}
		return nil
	}
	if len(d.Surplus) > historyBytes/lineCost {
		d.Surplus, d.Repeated = nil, true
	}
	if len(d.Surplus) == 0 {
		d.Surplus = map[uint64]uint32{}
	}
	if d.torn != nil {
		d.torn.rolledBack()
	}
	return h.truncate(max(offset, h.kept()), d.addSurplus)
}

func (d *dedup) addSurplus(lines iter.Seq[[]byte]) {
	for line := range lines {
		d.Surplus[xxh3.Hash(line)]++
		if d.torn != nil {
			d.torn.count(line, 1)
		}
	}
}

// write takes the bytes at Next.
func (d *dedup) write(data []byte) error {
	h := &d.History
	data = d.verify(d.skip(data))
	for len(data) > 0 {
		at := d.Next - int64(len(h.unfinished()))
		n, lines := h.add(data)
		data, d.Next = data[n:], d.Next+int64(n)
		if err := d.filter(at, lines); err != nil {
			return err
		}
	}
	if d.replaying() || d.holds() { // an unfinished line may turn out to be in the surplus
		return nil
	}
	return d.flush()
}

// skip records what an earlier client has printed, and returns the rest of data.
func (d *dedup) skip(data []byte) []byte {
	if d.Skip == 0 {
		return data
	}
	for d.Next < d.Skip && len(data) > 0 {
		n, _ := d.History.add(data[:min(int64(len(data)), d.Skip-d.Next)])
		data, d.Next = data[n:], d.Next+int64(n)
	}
	if d.Next >= d.Skip {
		d.Skip, d.Open = 0, bytes.Clone(d.History.unfinished())
		d.OpenAt = d.Next - int64(len(d.Open))
	}
	return data
}

// verify drops the blocks of which only a checksum is left, and returns the rest of data. From the
// first block that differs nothing is dropped: repeated lines are better than lost ones.
func (d *dedup) verify(data []byte) []byte {
	h := &d.History
	for d.Next < h.kept() && len(data) > 0 {
		i := (d.Next - h.Start) / blockBytes
		end := h.Start + (i+1)*blockBytes
		if d.Next < h.Start {
			end = h.Start
		}
		n := min(int64(len(data)), end-d.Next)
		if end > h.Start {
			d.Block = append(d.Block, data[:n]...)
		}
		if data, d.Next, d.Unchecked = data[n:], d.Next+n, true; d.Next < end {
			break
		}
		whole := d.Block
		if d.Block = nil; len(whole) < blockBytes {
			continue
		}
		if xxh3.Hash(whole) != h.Sums[i] {
			*h = history{Start: h.Start, Sums: h.Sums[:i]}
			d.Next, d.Repeated = h.end(), true
			return append(whole, data...)
		}
		d.Unchecked = false
	}
	return data
}

// filter prints those of the complete lines at an offset that are not in the surplus.
func (d *dedup) filter(at int64, lines []byte) error {
	if d.torn != nil && d.torn.holding {
		n, err := d.hold(at, lines)
		if err != nil {
			return err
		}
		at, lines = at+int64(n), lines[n:]
	}
	from, to := 0, 0 // of the lines that are new and not printed yet
	for line := range bytes.Lines(lines) {
		if len(d.Surplus) == 0 {
			break
		}
		if d.match(line) {
			if err := d.printLines(at+int64(from), lines[from:to]); err != nil {
				return err
			}
			from = to + len(line)
		}
		to += len(line)
	}
	return d.printLines(at+int64(from), lines[from:])
}

// match takes a line from the surplus, if it is there.
func (d *dedup) match(line []byte) bool {
	key := xxh3.Hash(line)
	switch d.Surplus[key] {
	case 0:
		if d.torn != nil {
			d.torn.search(line, d.Surplus)
		}
		return false
	case 1:
		delete(d.Surplus, key)
	default:
		d.Surplus[key]--
	}
	d.dropped = true
	return true
}

func (d *dedup) printLines(at int64, lines []byte) error {
	if len(lines) == 0 {
		return nil
	}
	err := d.print(at, lines)
	d.Open, d.diverged = d.Open[:0], true
	return err
}

// flush passes the unfinished line to the sink.
func (d *dedup) flush() error {
	line := d.History.unfinished()
	if d.Skip > 0 || d.Next < d.History.kept() {
		return nil
	}
	if bytes.HasPrefix(d.Open, line) && (!d.dropped || len(line) < len(d.Open)) {
		return nil
	}
	d.dropped = false
	at := d.Next - int64(len(line))
	err := d.print(at, line)
	d.Open, d.OpenAt = append(d.Open, line[len(d.Open):]...), at
	return err
}

// print passes on text that begins a line. It continues the sink's unfinished line, or replaces it.
func (d *dedup) print(at int64, text []byte) error {
	if err := d.retract(text); err != nil {
		return err
	}
	return d.to.write(d.rank, at+int64(len(d.Open)), text[len(d.Open):])
}

// retract takes the sink's unfinished line back unless text begins with it.
func (d *dedup) retract(text []byte) error {
	if bytes.HasPrefix(text, d.Open) {
		return nil
	}
	d.Open = d.Open[:0]
	return d.to.rewind(d.rank, d.OpenAt)
}

// finish passes on the last line of a stream that has ended for good.
func (d *dedup) finish() error {
	if d.Next < d.History.kept() {
		d.Repeated = true
		return d.printLines(d.Next-int64(len(d.Block)), d.Block)
	}
	if err := d.retract(d.History.unfinished()); err != nil {
		return err
	}
	return d.flush()
}
