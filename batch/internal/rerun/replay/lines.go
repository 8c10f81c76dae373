package replay

import (
	"bytes"
	"os"
	"slices"
)

// Some files cannot be put back, because other jobs or concurrent steps append to them as well. There, a
// repeated `echo >>FILE` is found by its line.

const (
	tailSize = 64 << 10 // how much of a file's end is searched, in bytes
	maxLine  = 512
	maxLines = 500
)

// line is the last line of a file after the script had written to it.
type line struct {
	Path  []byte `json:"path"`
	Text  []byte `json:"text"`
	Event int    `json:"event"`
	Armed bool   `json:"armed,omitempty"` // the script is about to write it again
}

// tail returns the lines at the end of a file.
func tail(path string) [][]byte {
	s, err := examine(path)
	if err != nil || !s.regular() {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	text := make([]byte, min(s.Size, tailSize))
	n, _ := f.ReadAt(text, s.Size-int64(len(text))) // it may have become shorter
	return slices.Collect(bytes.Lines(text[:n]))
}

func (l *line) count() int {
	return len(slices.DeleteFunc(tail(string(l.Path)), func(text []byte) bool { return !bytes.Equal(text, l.Text) }))
}

// noteLine remembers the last line of a file that has changed after a step.
func (h *History) noteLine(c change) {
	if !h.rec.Gap || len(h.rec.Lines) >= maxLines {
		return
	}
	if lines := tail(c.path); len(lines) > 0 && len(lines[len(lines)-1]) <= maxLine {
		h.rec.Lines = append(h.rec.Lines, line{Path: []byte(c.path), Text: lines[len(lines)-1], Event: h.rec.Event})
	}
}

// armLines selects the lines that followed the end of a step, and are unique so far.
func (h *History) armLines(s *step) {
	for i := range h.rec.Lines {
		l := &h.rec.Lines[i]
		f := h.files[string(l.Path)]
		if l.Event == s.End+1 && (s.Concurrent || f == nil || h.shared(f)) {
			l.Armed = l.count() == 1
		}
	}
}

// checkLines reports the selected lines that are no longer unique.
func (h *History) checkLines() {
	for _, l := range h.rec.Lines {
		if l.Armed && !h.exempt(string(l.Path)) && l.count() > 1 {
			h.conflict(string(l.Path), "has got a line twice, and others write to it as well")
		}
	}
}

func (h *History) disarmLines() {
	for i := range h.rec.Lines {
		h.rec.Lines[i].Armed = false
	}
}
