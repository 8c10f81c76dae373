package control

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/lampause/lampause/job"
)

// OutputAck says that a reader has a stream up to Offset.
type OutputAck struct {
	Rank   job.Rank        `json:"rank"`
	FD     int             `json:"fd"`
	Offset int64           `json:"offset"`
	Gen    job.Incarnation `json:"gen"` // of the last frame with data
}

// Acknowledge tells the nodes which output has arrived. A caller of Output has to, or the ranks block.
//
// Expected errors: *apierror.Error; ErrNoDaemon; the context's.
func (c *Client) Acknowledge(ctx context.Context, id job.ID, acks []OutputAck) error {
	return c.call(ctx, request{method: http.MethodPost, path: jobPath(id, "/output/ack"), in: acks, silence: readTimeout}, nil)
}

// LineDecoder reads JSON lines. It decodes the data of an output frame without the JSON scanner,
// which would otherwise limit how fast a job can print.
type LineDecoder struct{ r *bufio.Reader }

// NewLineDecoder returns a decoder that reads from r.
func NewLineDecoder(r io.Reader) LineDecoder { return LineDecoder{bufio.NewReaderSize(r, 64<<10)} }

// line is a line of an output stream.
type line struct {
	job.Output
	StreamEnd
}

// Decode stores the next line that is not blank in v.
//
// Expected errors: io.EOF after the last line; those of reading and of json.Unmarshal.
func (d LineDecoder) Decode(v any) (err error) {
	var text []byte
	for len(text) == 0 {
		if text, err = d.r.ReadSlice('\n'); errors.Is(err, bufio.ErrBufferFull) {
			head := bytes.Clone(text)
			text, err = d.r.ReadBytes('\n')
			text = append(head, text...)
		}
		if text = bytes.TrimSpace(text); err != nil && (len(text) == 0 || !errors.Is(err, io.EOF)) {
			return err
		}
	}
	frame, _ := v.(*job.Output)
	if l, ok := v.(*line); ok {
		frame = &l.Output
	}
	const key = `"data":"`
	before, rest, found := bytes.Cut(text, []byte(key))
	end := bytes.IndexByte(rest, '"')
	if frame == nil || !found || end < 0 {
		return json.Unmarshal(text, v)
	}
	data, err := base64.StdEncoding.AppendDecode([]byte{}, rest[:end])
	if err != nil { // it may have escapes
		return json.Unmarshal(text, v)
	}
	err = json.Unmarshal(append(text[:len(before)+len(key)], rest[end:]...), v)
	frame.Data = data
	return err
}
