package remote

import (
	"encoding/binary"
	"fmt"
	"io"
	"sync"
)

// Port is where keepers listen, in the network of their pod.
const Port = 7950

// Version numbers the protocol. A keeper from a checkpoint serves the clients of the release that is installed by
// then, so they have to keep speaking every earlier version. A connection is of version 1 unless it begins with
// frameVersion, at which the keepers of c984175b and before hang up.
const Version = 1

// kind says what a frame carries. A request begins with frameRun or frameOver.
type kind byte

const (
	frameVersion kind = 'v' // client: the version of what follows, one byte
	frameRun     kind = 'r' // client: run this command line
	frameOver    kind = 'q' // client: the job is over
	frameIn      kind = 'i' // client: standard input; empty at its end
	frameOut     kind = 'o' // keeper: standard output
	frameErr     kind = 'e' // keeper: standard error
	frameExit    kind = 'x' // keeper: the exit status, one byte, after all output
)

// maxFrame bounds the payload of a frame, in bytes; a command line may have as much.
const maxFrame = 2 << 20

// frameWriter writes frames: a kind, the length, the payload. Safe for concurrent use.
type frameWriter struct {
	mu sync.Mutex
	to io.Writer
}

func (w *frameWriter) write(k kind, payload []byte) error {
	b := append(make([]byte, 0, 5+len(payload)), byte(k))
	b = binary.BigEndian.AppendUint32(b, uint32(len(payload)))
	b = append(b, payload...)
	w.mu.Lock()
	defer w.mu.Unlock()
	_, err := w.to.Write(b)
	return err
}

// as returns a writer whose bytes go out as frames of a kind.
func (w *frameWriter) as(k kind) io.Writer { return stream{w, k} }

type stream struct {
	w *frameWriter
	k kind
}

// Write implements io.Writer.
func (s stream) Write(b []byte) (int, error) {
	for n := 0; n < len(b); n += maxFrame {
		if err := s.w.write(s.k, b[n:min(n+maxFrame, len(b))]); err != nil {
			return n, err
		}
	}
	return len(b), nil
}

// readFrame reads the next frame.
//
// Expected errors: io.EOF when the other end has closed; one that names a length which
// no keeper and no client sends.
func readFrame(r io.Reader) (kind, []byte, error) {
	var head [5]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, err
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n > maxFrame {
		return 0, nil, fmt.Errorf("frame of %d bytes", n)
	}
	payload := make([]byte, n)
	_, err := io.ReadFull(r, payload)
	return kind(head[0]), payload, err
}
