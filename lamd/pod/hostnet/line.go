package hostnet

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// line carries this pod's questions to one build of another. One batch is under way at a time, and the questions that come
// meanwhile form the next: among ranks that poll, each exchange waits for a processor on both hosts.
type line struct {
	ended  <-chan struct{}
	end    context.CancelFunc
	wanted chan struct{} // holds a token after a question has found no connection

	mu   sync.Mutex   // guards below
	out  *gob.Encoder // nil without a connection
	open []asking     // in order
	sent int          // of open
}

type asking struct {
	question
	answered func(answer)
}

var errReplaced = errors.New("the pod has been replaced")

// ask waits for the answer of a pod, which may be this one.
//
// Expected errors: ctx's; errReplaced.
func (n *Network) ask(ctx context.Context, pod job.PodAddress, q question) (answer, error) {
	answered := make(chan answer, 1)
	replaced := n.post(pod, q, func(a answer) { answered <- a })
	select {
	case a := <-answered:
		return a, nil
	case <-replaced:
		return answer{}, errReplaced
	case <-ctx.Done():
		return answer{}, ctx.Err()
	}
}

// post is ask without waiting. The pod's other answers wait until answered returns. If the pod is replaced first, the
// channel is closed instead.
func (n *Network) post(pod job.PodAddress, q question, answered func(answer)) (replaced <-chan struct{}) {
	if pod.IP == n.pod.Self {
		answered(n.reply(q))
		return nil
	}
	n.mu.Lock()
	l := n.lines[pod.MAC]
	if l == nil {
		life, end := context.WithCancel(context.Background())
		l = &line{ended: life.Done(), end: end, wanted: make(chan struct{}, 1)}
		n.lines[pod.MAC] = l
		go n.keepLine(life, pod, l) // ends with the line, or with the supervisor
	}
	n.mu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open = append(l.open, asking{q, answered})
	l.sendBatch()
	return l.ended
}

// maxBatch bounds the questions of one exchange. They fit into a new socket's buffer, so sending never waits.
const maxBatch = 256

// sendBatch requires that mu is held.
func (l *line) sendBatch() {
	if l.sent > 0 || len(l.open) == 0 {
		return
	}
	if l.out == nil {
		select {
		case l.wanted <- struct{}{}:
		default:
		}
		return
	}
	l.sent = min(len(l.open), maxBatch)
	batch := make([]question, l.sent)
	for i := range batch {
		batch[i] = l.open[i].question
	}
	_ = l.out.Encode(batch) // else readAnswers fails, too
}

// The pause between two attempts to reach a pod doubles within these bounds.
const (
	firstPause = 5 * time.Millisecond
	lastPause  = 500 * time.Millisecond
)

// keepLine connects to a pod whenever questions wait.
func (n *Network) keepLine(ctx context.Context, pod job.PodAddress, l *line) {
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		select {
		case <-l.wanted:
		case <-ctx.Done():
			return
		}
		fd, err := n.peers.Call(ctx, pod) // processes run only after Connect
		var conn net.Conn
		if err == nil {
			conn, err = connOf(fd)
		}
		if err == nil {
			l.useEncoder(gob.NewEncoder(conn))
			err = l.readAnswers(ctx, conn)
		}
		l.useEncoder(nil)
		n.cfg.Log.Debug().Err(err).Int("peer", int(pod.Pod)).Msg("pod does not answer")
		wait.Sleep(ctx, pause)
	}
}

// useEncoder changes the connection, and repeats the open questions.
func (l *line) useEncoder(out *gob.Encoder) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.out, l.sent = out, 0
	l.sendBatch()
}

// readAnswers uses a connection until it fails, and closes it.
func (l *line) readAnswers(ctx context.Context, conn net.Conn) error {
	defer conn.Close() //nolint:errcheck // the questions are repeated
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	for in := gob.NewDecoder(conn); ; {
		var answers []answer
		if err := in.Decode(&answers); err != nil {
			return err
		}
		l.mu.Lock()
		asked := l.open[:l.sent]
		if len(answers) != len(asked) {
			l.mu.Unlock()
			return fmt.Errorf("%d answers to %d questions", len(answers), len(asked))
		}
		l.open, l.sent = l.open[l.sent:], 0
		l.sendBatch()
		l.mu.Unlock()
		for i, a := range answers {
			asked[i].answered(a)
		}
	}
}
