package stream

import (
	"bytes"
	"encoding/base64"
	"encoding/gob"
	"encoding/json"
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
	Cookie   uint64   `json:"cookie"` // SO_COOKIE: identity of the live socket
	State    uint8    `json:"state"`  // TCP_ESTABLISHED, ... of linux/tcp_states.h
	WriteSeq uint32   `json:"write_seq"`
	RcvNxt   uint32   `json:"rcv_nxt"`
	SendLen  int      `json:"send_len"` // bytes in the send queue: [WriteSeq-SendLen, WriteSeq)
	RecvLen  int      `json:"recv_len"` // unread bytes: [RcvNxt-RecvLen, RcvNxt)

	// Promoted means that the connection is on the hosts' network, where its send queue cannot be copied.
	Promoted bool `json:"promoted,omitempty"`
	// Room is the largest send buffer that the end has, or would have, on the hosts' network; 0 for an
	// end that stays in the network of the pods.
	Room int `json:"room,omitempty"`
	// Hosted means that a restore, too, has to put the bytes in flight into a connection of the hosts.
	Hosted bool `json:"hosted,omitempty"`

	unpaired *atomic.Bool // in the Hosted pod that has the end: set by Pair if the peer is missing
}

// Match is Pair for callers that only carry marks from pod to pod, such as the leader of older pods: it
// takes and returns JSON.
//
// Expected errors: those of Pair; one that is no *Refusal when a pod's marks
// cannot be read.
func Match(pods map[job.PodIndex]json.RawMessage) (map[job.PodIndex]json.RawMessage, error) {
	marks := make(map[job.PodIndex][]Mark, len(pods))
	for pod, text := range pods {
		var err error
		if marks[pod], err = DecodeMarks(text); err != nil {
			return nil, fmt.Errorf("pod %d: %w", pod, err)
		}
	}
	peers, err := Pair(marks)
	if err != nil {
		return nil, err
	}
	out := make(map[job.PodIndex]json.RawMessage, len(peers))
	for pod, list := range peers {
		if out[pod], err = EncodeMarks(list); err != nil {
			return nil, fmt.Errorf("pod %d: %w", pod, err)
		}
	}
	return out, nil
}

// EncodeMarks returns marks as text for another pod: a JSON string that holds their gob. The ranks stand
// while it passes four programs, each of which would take longer to parse the objects than the capture takes.
func EncodeMarks(marks []Mark) (json.RawMessage, error) {
	var packed bytes.Buffer
	if err := gob.NewEncoder(&packed).Encode(marks); err != nil {
		return nil, fmt.Errorf("stream: marks: %w", err)
	}
	return append(base64.StdEncoding.AppendEncode([]byte{'"'}, packed.Bytes()), '"'), nil
}

// DecodeMarks reads what EncodeMarks wrote, or a JSON array of marks. Empty text means no marks.
func DecodeMarks(text json.RawMessage) ([]Mark, error) {
	if len(text) == 0 {
		return nil, nil
	}
	var marks []Mark
	var err error
	if text[0] == '"' {
		err = gob.NewDecoder(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(bytes.Trim(text, `"`)))).Decode(&marks)
	} else {
		err = json.Unmarshal(text, &marks)
	}
	if err != nil {
		return nil, fmt.Errorf("stream: marks: %w", err)
	}
	return marks, nil
}
