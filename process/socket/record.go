package socket

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// Record is the state of all TCP sockets of a pod at an epoch. It is plain
// data: it may be kept beside the memory of live ranks, or be written to and
// read from an image.
type Record struct {
	Ends  []End  // those in the queues of listeners come last
	Slots []Slot // which descriptors stand for the sockets; empty when read from an image

	Outside []job.Outside // of a checkpoint: connections that a recovery resets

	local bool // of a tree: needs no Trim
}

// End is a socket of a Record. TCP.Cookie is its identity: equal to the
// SO_COOKIE of the live socket when there is one.
type End struct {
	Flags int // O_* of the open file description
	TCP   *image.TCPEnd
}

// Description returns e in the form of an image.
func (e End) Description() image.Description {
	kind := image.FDTCP
	if e.TCP.State == stateListen {
		kind = image.FDListener
	}
	return image.Description{Kind: kind, Flags: e.Flags, TCP: e.TCP}
}

// FromDescriptions returns the record of the TCP sockets among the open file
// descriptions of an image. It shares their TCPEnds.
func FromDescriptions(list []image.Description) *Record {
	r := &Record{}
	for i := range list {
		if d := &list[i]; d.TCP != nil {
			r.Ends = append(r.Ends, End{Flags: d.Flags, TCP: d.TCP})
		}
	}
	for _, l := range r.Ends {
		for _, t := range l.TCP.Queue {
			if !t.Pending {
				r.Ends = append(r.Ends, End{Flags: unix.O_RDWR, TCP: t})
			}
		}
	}
	return r
}

// Find returns the end with that identity, or nil.
func (r *Record) Find(cookie uint64) *image.TCPEnd {
	for i := range r.Ends {
		if r.Ends[i].TCP.Cookie == cookie {
			return r.Ends[i].TCP
		}
	}
	return nil
}

func (r *Record) byCookie() map[uint64]*image.TCPEnd {
	ends := make(map[uint64]*image.TCPEnd, len(r.Ends))
	for _, e := range r.Ends {
		ends[e.TCP.Cookie] = e.TCP
	}
	return ends
}

// Bytes returns how many bytes of streams r holds.
func (r *Record) Bytes() int64 {
	var n int64
	for _, e := range r.Ends {
		n += int64(len(e.TCP.Recv)) + int64(len(e.TCP.Send))
	}
	return n
}

// Open reports whether r needs the marks of other ends; see Trim.
func (r *Record) Open() bool {
	return !r.local && slices.ContainsFunc(r.Ends, func(e End) bool { return e.TCP.Remote != "" })
}

// Trim cuts from every send queue what the other end had received, and marks the
// ends whose other end no process has. peers are the marks of the other ends (see
// Pair), in any order. Trimming twice changes nothing.
//
// Expected errors: *Refusal when a mark does not fit; r is then not to be used.
func (r *Record) Trim(peers []Mark) error {
	if r.local {
		return nil
	}
	byFlow := byOurFlow(peers)
	for _, e := range r.Ends {
		if e.TCP.Remote == "" {
			continue
		}
		p, ok := byFlow[Flow{Local: e.TCP.Local, Remote: e.TCP.Remote}]
		if why := trim(e.TCP, p, ok && !e.TCP.PeerGone); why != "" {
			return &Refusal{Obstacles: []Obstacle{{
				FD: -1, Flow: Flow{Local: e.TCP.Local, Remote: e.TCP.Remote}, Reason: why, Retry: true,
			}}}
		}
	}
	return nil
}

// byOurFlow indexes the marks of other ends by the flow as our ends name it.
func byOurFlow(peers []Mark) map[Flow]Mark {
	out := make(map[Flow]Mark, len(peers))
	for _, p := range peers {
		out[Flow{Local: p.Remote, Remote: p.Local}] = p
	}
	return out
}

// trim leaves the bytes [peer.RcvNxt, end) in t.Send, or none without a peer.
func trim(t *image.TCPEnd, peer Mark, paired bool) string {
	end := t.SendSeq + uint32(len(t.Send))
	if !paired {
		if !t.EOF {
			return "the other end is in no process of the job"
		}
		t.PeerGone, t.Send, t.SendSeq = true, nil, end
		return ""
	}
	missing := end - peer.RcvNxt
	if uint64(missing) > uint64(len(t.Send)) {
		return fmt.Sprintf("queues do not fit: %d bytes in the send queue to %d, the peer has received to %d",
			len(t.Send), end, peer.RcvNxt)
	}
	t.PeerGone = false
	t.Send = t.Send[len(t.Send)-int(missing):]
	t.SendSeq = peer.RcvNxt
	if len(t.Send) == 0 {
		t.Send = nil
	}
	return ""
}
