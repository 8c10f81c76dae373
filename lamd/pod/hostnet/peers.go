package hostnet

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/internal/wait"
	"github.com/lampause/lampause/job"
)

// question is what one supervisor asks another: where its virtual address To listens, or, with From, whether it has made
// the connection with these real addresses.
type question struct {
	From netip.AddrPort `json:"from,omitzero"`
	To   netip.AddrPort `json:"to"`
}

// answer is empty for no.
type answer struct {
	At      netip.AddrPort `json:"at,omitzero"`       // the real address
	Outside bool           `json:"outside,omitempty"` // of a server that is no part of the job
	Caller  *stream.Caller `json:"caller,omitempty"`
}

// firstUnprivileged is the lowest port that users may listen at.
const firstUnprivileged = 1024

func (n *Network) reply(q question) answer {
	if q.From.IsValid() {
		if c, ok := n.sockets.Vouch(q.From, q.To); ok {
			return answer{Caller: &c}
		}
		return answer{}
	}
	at, foreign := n.sockets.Resolve(q.To)
	server := slices.IndexFunc(n.cfg.Servers, func(s netip.AddrPort) bool { return s.Port() == q.To.Port() })
	switch {
	case at.IsValid():
		return answer{At: at}
	case server >= 0:
		return answer{At: n.cfg.Servers[server], Outside: true}
	case n.reaches(q.To, foreign), q.To.Port() < firstUnprivileged:
		return answer{At: q.To, Outside: true}
	}
	return answer{}
}

// answer serves the questions of another pod, as long as the book has that build of it.
func (n *Network) answer(from job.PodAddress, fd int) {
	conn, err := connOf(fd)
	if err != nil {
		return // it calls again
	}
	go func() { // ends with the connection, or with the supervisor
		defer conn.Close() //nolint:errcheck // likewise
		in, out := json.NewDecoder(conn), json.NewEncoder(conn)
		for {
			var questions []question
			err := in.Decode(&questions)
			n.mu.Lock()
			known := n.knows(from.MAC)
			n.mu.Unlock()
			if err != nil || !known {
				return
			}
			answers := make([]answer, len(questions))
			for i, q := range questions {
				answers[i] = n.reply(q)
			}
			if out.Encode(answers) != nil {
				return
			}
		}
	}()
}

func connOf(fd int) (net.Conn, error) {
	f := os.NewFile(uintptr(fd), "pod") //nolint:gosec // a descriptor
	defer f.Close()                     //nolint:errcheck // the connection has a copy
	return net.FileConn(f)
}

// line carries this pod's questions to one build of another.
type line struct {
	questions chan asking
	ended     <-chan struct{}
	end       context.CancelFunc
}

type asking struct {
	question
	answered chan<- answer // has room
}

var errReplaced = errors.New("the pod has been replaced")

// ask waits for the answer of a pod, which may be this one.
//
// Expected errors: ctx's; errReplaced.
func (n *Network) ask(ctx context.Context, pod job.PodAddress, q question) (answer, error) {
	if pod.IP == n.pod.Self {
		return n.reply(q), nil
	}
	n.mu.Lock()
	l := n.lines[pod.MAC]
	if l == nil {
		life, end := context.WithCancel(context.Background())
		l = &line{questions: make(chan asking), ended: life.Done(), end: end}
		n.lines[pod.MAC] = l
		go n.carry(life, pod, l.questions) // ends with the line, or with the supervisor
	}
	n.mu.Unlock()
	answered := make(chan answer, 1)
	for questions := l.questions; ; questions = nil {
		select {
		case questions <- asking{q, answered}:
		case a := <-answered:
			return a, nil
		case <-l.ended:
			return answer{}, errReplaced
		case <-ctx.Done():
			return answer{}, ctx.Err()
		}
	}
}

// The pause between two attempts to reach a pod doubles within these bounds.
const (
	firstPause = 5 * time.Millisecond
	lastPause  = 500 * time.Millisecond
)

// carry asks questions until they are answered. Those that come meanwhile are sent together: among ranks that poll, each
// exchange waits for a processor on both hosts.
func (n *Network) carry(ctx context.Context, pod job.PodAddress, questions <-chan asking) {
	var open []asking
	for pause := firstPause; ctx.Err() == nil; pause = min(2*pause, lastPause) {
		open = gather(ctx, open, questions)
		fd, err := n.peers.Call(ctx, pod) // processes run only after Connect
		var conn net.Conn
		if err == nil {
			conn, err = connOf(fd)
		}
		if err == nil {
			open, err = converse(ctx, conn, open, questions)
		}
		n.cfg.Log.Debug().Err(err).Int("peer", int(pod.Pod)).Msg("pod does not answer")
		wait.Sleep(ctx, pause)
	}
}

// openMost bounds the questions of one exchange.
const openMost = 1024

// gather adds the questions that wait. It waits for the first one, until ctx ends.
func gather(ctx context.Context, open []asking, more <-chan asking) []asking {
	if len(open) == 0 {
		select {
		case q := <-more:
			open = append(open, q)
		case <-ctx.Done():
		}
	}
	for len(open) < openMost {
		select {
		case q := <-more:
			open = append(open, q)
		default:
			return open
		}
	}
	return open
}

// converse uses a connection until it fails, and closes it. It returns the questions that are open then.
func converse(ctx context.Context, conn net.Conn, open []asking, more <-chan asking) ([]asking, error) {
	defer conn.Close() //nolint:errcheck // the questions are repeated
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	in, out := json.NewDecoder(conn), json.NewEncoder(conn)
	for ; ; open = gather(ctx, nil, more) {
		var answers []answer
		if err := out.Encode(open); err != nil {
			return open, err
		}
		if err := in.Decode(&answers); err != nil || len(answers) != len(open) {
			return open, err
		}
		for i, a := range answers {
			open[i].answered <- a
		}
	}
}
