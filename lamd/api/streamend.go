package api

import (
	"github.com/lampause/lampause/internal/control"
	"github.com/lampause/lampause/job"
)

// Clients of the first release do not know control.StreamEnd, and take it for one more item of the
// stream. Their requests look like those of later clients, which need it. So the last line is both: a
// StreamEnd, and an item that has no effect.

// outputEnd is the last line of an output stream.
type outputEnd struct {
	control.StreamEnd
	*job.Output
}

// lastOutputLine adds an empty frame to the StreamEnd, at the position that a stream has reached. If
// output was lost there is no such frame, so a client that ignores Lost fails instead of reporting success.
func lastOutputLine(readers []*podReader) outputEnd {
	line := outputEnd{StreamEnd: endOf(readers)}
	if line.Lost != "" {
		return line
	}
	first := control.Stream{Rank: 0, FD: 1}
	line.Output = &job.Output{Rank: first.Rank, FD: first.FD, Data: []byte{}}
	for _, rd := range readers {
		if offset, ok := rd.pos[first]; ok {
			line.Offset, line.EOF, line.Gen = offset, rd.eof[first], rd.gen
		}
	}
	return line
}

// eventsEnd is the last line of an event stream.
type eventsEnd struct {
	control.StreamEnd
	Seq uint64 `json:"seq,omitempty"`
}

// lastEventLine adds the newest Seq that the client has to the StreamEnd: clients drop repeated events.
func lastEventLine(seq uint64) eventsEnd {
	return eventsEnd{StreamEnd: control.StreamEnd{End: true}, Seq: seq}
}
