package mpirun

import (
	"bytes"
	"encoding/binary"

	"github.com/lampause/lampause/job"
)

// lastLines are the bytes that precede the position of a launcher's stream. A client that was killed
// leaves no handover; by them the next one notices that a rollback has reordered the stream, so that
// the position means nothing.
type lastLines struct {
	at   int64
	text []byte
}

// The positions file has the lastLines of rank 0 after the positions: for each descriptor, at and the
// length of text as 8 bytes each, and text.
const (
	lastLinesSlot = 4096
	lastLinesMax  = lastLinesSlot - 16
)

func lastLinesOffset(fd int) int64 { return 16*job.MaxRanks + lastLinesSlot*int64(fd-1) }

// lastLines returns the end of the complete lines.
func (h *history) lastLines() lastLines {
	to := completeLines(h.Text)
	from := max(to-lastLinesMax, 0)
	return lastLines{at: h.end() - int64(len(h.Text)-from), text: h.Text[from:to]}
}

// differs reports whether a frame has other bytes at the same offsets, below limit.
func (l lastLines) differs(o job.Output, limit int64) bool {
	from, to := max(l.at, o.Offset), min(l.at+int64(len(l.text)), o.Offset+int64(len(o.Data)), limit)
	return from < to && !bytes.Equal(l.text[from-l.at:to-l.at], o.Data[from-o.Offset:to-o.Offset])
}

func (p *positions) saveLastLines(fd int, l lastLines) {
	if p.file == nil || len(l.text) == 0 {
		return
	}
	b := binary.LittleEndian.AppendUint64(nil, uint64(l.at))
	b = binary.LittleEndian.AppendUint64(b, uint64(len(l.text)))
	_, _ = p.file.WriteAt(append(b, l.text...), lastLinesOffset(fd)) // see openPositions
}

func (p *positions) loadLastLines(fd int) lastLines {
	b := make([]byte, lastLinesSlot)
	if p.file != nil {
		_, _ = p.file.ReadAt(b, lastLinesOffset(fd)) // missing bytes are 0
	}
	return lastLines{at: int64(binary.LittleEndian.Uint64(b)), text: b[16:][:min(binary.LittleEndian.Uint64(b[8:]), lastLinesMax)]}
}
