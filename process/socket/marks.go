package socket

import (
	"bytes"
	"encoding/gob"
	"fmt"
	"sync/atomic"

	"github.com/lampause/lampause/job"
)

// Flow names a TCP connection as one of its ends does.
type Flow struct {
	Local  string `json:"local"`  // ip:port
	Remote string `json:"remote"` // ip:port
}

// Mark is the state of one TCP end, as far as the other end needs it.
type Mark struct {
	Flow
	Rank     job.Rank `json:"rank"`
	State    uint8    `json:"state"` // TCP_ESTABLISHED, ... of linux/tcp_states.h
	WriteSeq uint32   `json:"write_seq"`
	RcvNxt   uint32   `json:"rcv_nxt"`
	RecvLen  int      `json:"recv_len"` // unread bytes: [RcvNxt-RecvLen, RcvNxt)

	unpaired *atomic.Bool // in the pod that has the end: set by Pair if the peer is missing
}

// EncodeMarks returns the gob of marks, for another pod. The ranks stand while it passes four programs, each of which
// would take longer to parse JSON objects than the capture takes.
func EncodeMarks(marks []Mark) ([]byte, error) {
	var packed bytes.Buffer
	if err := gob.NewEncoder(&packed).Encode(marks); err != nil {
		return nil, fmt.Errorf("stream: marks: %w", err)
	}
	return packed.Bytes(), nil
}

// DecodeMarks reads what EncodeMarks wrote. No bytes are no marks.
func DecodeMarks(packed []byte) ([]Mark, error) {
	if len(packed) == 0 {
		return nil, nil
	}
	var marks []Mark
	if err := gob.NewDecoder(bytes.NewReader(packed)).Decode(&marks); err != nil {
		return nil, fmt.Errorf("stream: marks: %w", err)
	}
	return marks, nil
}
