package stdio

import (
	"bytes"
	"compress/flate"
	"errors"
	"fmt"
	"io"
)

// pack returns the bytes [from, to) of a stream compressed, as far as they are kept. A backlog is
// stored so, because every node that holds an image reads it into memory.
func (o *outputs) pack(k streamKey, from, to int64) ([]byte, error) {
	_, data, err := o.tail(k, from, to)
	if err != nil || len(data) == 0 {
		return nil, err
	}
	var packed bytes.Buffer
	w, err := flate.NewWriter(&packed, flate.BestSpeed)
	if err != nil {
		return nil, fmt.Errorf("compress output: %w", err)
	}
	_, err = w.Write(data)
	err = errors.Join(err, w.Close())
	return packed.Bytes(), err
}

// text returns all bytes before Offset that the image has.
func (p outputState) text() io.Reader {
	if len(p.Packed) == 0 {
		return bytes.NewReader(p.Tail)
	}
	return io.MultiReader(flate.NewReader(bytes.NewReader(p.Packed)), bytes.NewReader(p.Tail))
}
