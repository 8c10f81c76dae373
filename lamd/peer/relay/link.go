package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/membership/tree"
)

// ackMax is how long a node may take to acknowledge a message of the tree. A node that does
// not is skipped, and what it should have passed on goes to others, while there is time.
// How long a node then works is up to the message.
const ackMax = 2 * time.Second

var errNoAck = errors.New("node did not take the message")

// httpLink carries messages of the tree over the node API. It is safe for
// concurrent use.
type httpLink struct {
	peers *nodeapi.Peers
	// overdue returns a channel that fires when a node's time to accept a message is up; nil
	// means after ackMax.
	overdue func(job.NodeID) <-chan time.Time
}

// send implements link. The receiver answers 102 at once, and its reply when
// its subtree is done (RFC 2518, 10.1).
//
// Expected errors: errNoAck, *apierror.Error, transport errors, the context's.
func (h *httpLink) send(ctx context.Context, to job.NodeID, in request) (tree.Reply, error) {
	url, err := h.peers.URL(to, "/v1/tree")
	if err != nil {
		return tree.Reply{}, err
	}
	body, err := in.encode()
	if err != nil {
		return tree.Reply{}, fmt.Errorf("encode message: %w", err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	taken := make(chan struct{})
	ack := sync.OnceFunc(func() { close(taken) })
	defer h.watch(to, taken, cancel)()
	defer ack()
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		Got1xxResponse: func(int, textproto.MIMEHeader) error { ack(); return nil },
	})
	req, err := http.NewRequestWithContext(traced, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return tree.Reply{}, fmt.Errorf("make request: %w", err)
	}
	resp, err := h.peers.Client.Do(req)
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		return tree.Reply{}, fmt.Errorf("node %s: %w", to, err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return tree.Reply{}, apierror.Read(resp)
	}
	var out tree.Reply
	if err := json.NewDecoder(io.LimitReader(resp.Body, nodeapi.MaxBody)).Decode(&out); err != nil {
		return tree.Reply{}, fmt.Errorf("node %s: decode reply: %w", to, err)
	}
	return out, nil
}

// encode is json.Marshal, but copies the payload unread. Checking megabytes for all children at once would take every
// core from the leases.
func (in request) encode() ([]byte, error) {
	payload := in.Message.Payload
	in.Message.Payload = nil
	text, err := json.Marshal(in)
	if err != nil || len(payload) == 0 {
		return text, err
	}
	const start = len(`{"message":{`)
	return slices.Concat(text[:start], []byte(`"payload":`), payload, []byte(","), text[start:]), nil
}

// watch gives a request up when the node has not taken it in time. The function that
// it returns waits for the watcher, which ends once taken is closed.
func (h *httpLink) watch(to job.NodeID, taken <-chan struct{}, giveUp context.CancelCauseFunc) func() {
	var late <-chan time.Time
	if h.overdue != nil {
		late = h.overdue(to)
	} else {
		late = time.After(ackMax)
	}
	var watcher sync.WaitGroup
	watcher.Go(func() {
		select {
		case <-taken:
		case <-late:
			giveUp(errNoAck)
		}
	})
	return watcher.Wait
}

// serve serves POST /v1/tree.
func (r *Relay) serve(w http.ResponseWriter, req *http.Request) {
	var in request
	if err := nodeapi.ReadJSON(req, &in); err != nil {
		apierror.Write(w, err)
		return
	}
	w.WriteHeader(http.StatusProcessing)
	reply, err := r.pass(req.Context(), in)
	if err != nil {
		apierror.Write(w, apierror.New(apierror.Malformed, "%w", err))
		return
	}
	nodeapi.WriteJSON(w, reply)
}
