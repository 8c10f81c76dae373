package lamdtest

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"testing"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Frame is a frame of rank 0.
func Frame(fd int, offset int64, data string, eof bool) job.Output {
	f := job.Output{FD: fd, Offset: offset, EOF: eof}
	if data != "" {
		f.Data = []byte(data)
	}
	return f
}

// Sending answers with frames, and then ends.
func Sending(frames ...job.Output) func(http.ResponseWriter, *http.Request) {
	return func(w http.ResponseWriter, _ *http.Request) {
		enc, flush := nodeapi.JSONLines(w)
		for _, f := range frames {
			_ = enc.Encode(f)
		}
		flush()
	}
}

// Frames reads a stream of output to its end.
func Frames(t *testing.T, r io.Reader) []job.Output {
	t.Helper()
	var out []job.Output
	dec := json.NewDecoder(r)
	for {
		var l struct {
			job.Output
			control.StreamEnd
		}
		if err := dec.Decode(&l); errors.Is(err, io.EOF) || l.End {
			return out
		} else if err != nil {
			t.Fatal(err)
		}
		out = append(out, l.Output)
	}
}

// WholeOutput is all that rank 0 writes: "hello world".
func WholeOutput() []job.Output {
	return []job.Output{
		Frame(1, 0, "hello ", false), Frame(2, 0, "", true), Frame(1, 6, "world", false), Frame(1, 11, "", true),
	}
}
