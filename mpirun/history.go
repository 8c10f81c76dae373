package mpirun

import (
	"bytes"
	"fmt"
	"iter"

	"github.com/klauspost/compress/s2"
	"github.com/zeebo/xxh3"
)

const (
	// blockBytes is the size of the blocks of a history. A line that spans a whole block is cut at the end
	// of it, and the pieces are compared as lines.
	blockBytes = 256 << 10
	// historyBytes bounds the memory for the blocks of all streams.
	historyBytes = 64 << 20
	// lineCost is what a line takes in dedup.Surplus if it is rolled back. It counts towards historyBytes.
	lineCost = 16
)

// history is the text of a stream as far as it has arrived: checksums of the oldest blocks, the
// compressed text of newer ones, and the plain text of the last.
type history struct {
	Start  int64    `json:"start"`  // offset of the first block
	Sums   []uint64 `json:"sums"`   // of every complete block
	Blocks []block  `json:"blocks"` // the newest complete blocks
	Cost   int      `json:"cost"`   // of all Blocks
	Text   []byte   `json:"text"`   // of the last block, from the start of its first line
	Head   int      `json:"head"`   // bytes of Text that precede the block
}

// block is a complete block. Packed is history.Text, compressed.
type block struct {
	Packed []byte `json:"packed"`
	Cost   int    `json:"cost"`
}

// end is the offset of the next byte.
func (h *history) end() int64 {
	return h.Start + int64(len(h.Sums))*blockBytes + int64(len(h.Text)-h.Head)
}

// kept is the offset from which the text is known.
func (h *history) kept() int64 { return h.Start + int64(len(h.Sums)-len(h.Blocks))*blockBytes }

// unfinished returns the last line if it has no end yet.
func (h *history) unfinished() []byte { return h.Text[completeLines(h.Text):] }

// add appends as much of data as fits in the last block. It returns how much that is, and the lines
// that it completes.
func (h *history) add(data []byte) (n int, lines []byte) {
	from := completeLines(h.Text)
	n = min(len(data), h.Head+blockBytes-len(h.Text))
	text := append(h.Text, data[:n]...) //nolint:gocritic // h.Text is set below
	if len(text) < h.Head+blockBytes {
		h.Text = text
		return n, text[from : from+completeLines(text[from:])]
	}
	packed := bytes.Clone(s2.Encode(nil, text))
	b := block{Packed: packed, Cost: len(packed) + lineCost*bytes.Count(text, []byte{'\n'})}
	h.Sums, h.Blocks, h.Cost = append(h.Sums, xxh3.Hash(text[h.Head:])), append(h.Blocks, b), h.Cost+b.Cost
	to := linesOfBlock(text)
	h.Text, h.Head = append(make([]byte, 0, len(text)-to+blockBytes), text[to:]...), len(text)-to
	return n, text[from:to]
}

// linesOfBlock is completeLines for the text of a complete block.
func linesOfBlock(text []byte) int {
	if bytes.IndexByte(text, '\n') < 0 {
		return len(text)
	}
	return completeLines(text)
}

// forget drops the text of the oldest block that has one.
func (h *history) forget() {
	h.Cost -= h.Blocks[0].Cost
	h.Blocks[0] = block{}
	h.Blocks = h.Blocks[1:]
}

// truncate cuts the text at an offset between kept and end, and passes the lines that end after it to
// removed.
func (h *history) truncate(offset int64, removed func(iter.Seq[[]byte])) error {
	to := completeLines(h.Text)
	for {
		if keep := int64(len(h.Text)) - (h.end() - offset); keep >= int64(h.Head) {
			removed(bytes.Lines(h.Text[completeLines(h.Text[:keep]):to]))
			h.Text = h.Text[:keep]
			return nil
		}
		removed(bytes.Lines(h.Text[:to]))
		last := h.Blocks[len(h.Blocks)-1]
		text, err := s2.Decode(nil, last.Packed)
		if err != nil {
			return fmt.Errorf("record of printed output: %w", err)
		}
		h.Sums, h.Blocks, h.Cost = h.Sums[:len(h.Sums)-1], h.Blocks[:len(h.Blocks)-1], h.Cost-last.Cost
		h.Text, h.Head, to = text, len(text)-blockBytes, linesOfBlock(text)
	}
}
