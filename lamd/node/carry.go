package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Standby starts a pod on standby here unless there is one, and brings it forward.
func (n *Node) Standby(ctx context.Context, r nodeapi.StandbyRequest) (nodeapi.StandbyReply, error) {
	if r.From == "" {
		return n.advance(ctx, r)
	}
	return n.carrying.Do(ctx, r, n.advance)
}

func (n *Node) advance(ctx context.Context, r nodeapi.StandbyRequest) (out nodeapi.StandbyReply, err error) {
	if r.Spec.Boot != n.cfg.Boot {
		return out, tooLate("this is boot %d of %s, not %d", n.cfg.Boot, n.cfg.Node, r.Spec.Boot)
	}
	spec := n.complete(r.Spec)
	spec.Standby, spec.Restore = true, true
	p, err := n.pods.standBy(context.WithoutCancel(ctx), spec)
	if err != nil {
		return out, err
	}
	if r.From != "" {
		out, err = n.carry(ctx, p, r)
	} else {
		out, err = n.follow(ctx, p, r)
	}
	if err != nil && apierror.CodeOf(err) == "" {
		err = apierror.New(apierror.NotNow, "%w", err)
	}
	return out, err
}

// follow brings the standby p to an image here. Standbys take turns, as each counts on the memory that is free.
func (n *Node) follow(ctx context.Context, p *localPod, r nodeapi.StandbyRequest) (nodeapi.StandbyReply, error) {
	unlock, err := n.following.Lock(ctx, struct{}{})
	if err != nil {
		return nodeapi.StandbyReply{}, err
	}
	defer unlock()
	var st podapi.Standby
	err = p.call(ctx, http.MethodPost, podapi.PathStandby, podapi.Follow{Epoch: r.Epoch, Digest: r.Digest}, &st)
	return nodeapi.StandbyReply{Bytes: st.Bytes, Lacks: st.Lacks}, err
}

// carry brings the standby p to the present memory of the pod on r.From.
func (n *Node) carry(ctx context.Context, p *localPod, r nodeapi.StandbyRequest) (out nodeapi.StandbyReply, err error) {
	var st podapi.Standby
	if err := p.call(ctx, http.MethodGet, podapi.PathStandby, nil, &st); err != nil {
		return out, err
	}
	survey := podapi.Survey{Header: r.Spec.Header, Base: st.Version, Epoch: r.Epoch}
	survey.Incarnation-- // that of the running pod
	var outline json.RawMessage
	if err := n.cfg.Leader.Peers.Call(ctx, r.From, http.MethodPost, nodeapi.PodPath(p.id, podapi.PathOutline), survey, &outline); err != nil {
		return out, err
	}
	var want podapi.Wanted
	if err := p.call(ctx, http.MethodPost, podapi.PathAdvance, outline, &want); err != nil {
		return out, err
	}
	if want.Bytes == 0 || r.Most > 0 && want.Bytes > r.Most {
		return nodeapi.StandbyReply{Lacks: want.Bytes}, nil
	}
	stored, err := n.pull(ctx, p, r.From, want.Pages)
	if err == nil && r.Epoch != 0 && stored.Lacks > 0 {
		err = fmt.Errorf("%d bytes of memory did not arrive", stored.Lacks)
	}
	return nodeapi.StandbyReply{Bytes: want.Bytes, Lacks: stored.Lacks}, err
}

// pull passes pages from a pod on another node to its standby p.
func (n *Node) pull(ctx context.Context, p *localPod, from job.NodeID, want []byte) (stored podapi.Stored, err error) {
	source, err := n.cfg.Leader.Peers.Dial(ctx, from)
	if err != nil {
		return stored, err
	}
	defer hold(ctx, source)()
	target, err := dialPod(ctx, p.dir)
	if err != nil {
		return stored, err
	}
	defer hold(ctx, target)()
	if err := errors.Join(askBare(source, "/v1/node/pages/"+p.id.String(), want), askBare(target, podapi.PathStore, want)); err != nil {
		return stored, err
	}
	_, failed := io.Copy(target, source)
	if u, ok := target.(*net.UnixConn); ok {
		_ = u.CloseWrite() // a stream that was cut short ends here
	}
	if err := json.NewDecoder(io.LimitReader(target, nodeapi.MaxBody)).Decode(&stored); err != nil {
		return stored, fmt.Errorf("carry memory from %s: %w", from, errors.Join(failed, err))
	}
	if stored.Failure != nil {
		return stored, fmt.Errorf("carry memory from %s: %w", from, stored.Failure)
	}
	return stored, nil
}

// servePages passes pages from a pod here to another node. Between plain connections the kernel does that.
func (n *Node) servePages(w http.ResponseWriter, r *http.Request) {
	id, err := job.ParsePodID(r.PathValue("pod"))
	p, ok := n.pods.get(id)
	if err != nil || !ok {
		apierror.Write(w, apierror.New(apierror.NoSuch, "node %s has no pod %s", n.cfg.Node, r.PathValue("pod")))
		return
	}
	want, err := io.ReadAll(http.MaxBytesReader(w, r.Body, nodeapi.MaxBody))
	var source, target net.Conn
	if err == nil {
		source, err = dialPod(r.Context(), p.dir)
	}
	if err == nil {
		defer hold(p.done, source)()
		err = askBare(source, podapi.PathPages, want)
	}
	if err == nil {
		target, _, err = http.NewResponseController(w).Hijack()
	}
	if err != nil {
		apierror.Write(w, err)
		return
	}
	defer hold(p.done, target)()
	if _, err = io.WriteString(target, podapi.BareAnswer); err == nil {
		_, _ = io.Copy(target, source) // the standby notices a stream without its end
	}
}

// hold closes conn when ctx ends or release is called.
func hold(ctx context.Context, conn net.Conn) (release func()) {
	if u, ok := conn.(*net.UnixConn); ok {
		_ = u.SetWriteBuffer(4 << 20) // a wish
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	return func() {
		stop()
		_ = conn.Close()
	}
}

// askBare posts a request on conn, and reads podapi.BareAnswer and not a byte more.
func askBare(conn net.Conn, path string, body []byte) error {
	head := fmt.Sprintf("POST %s HTTP/1.1\r\nHost: pod\r\nConnection: close\r\nContent-Length: %d\r\n\r\n", path, len(body))
	if _, err := conn.Write(append([]byte(head), body...)); err != nil {
		return err
	}
	got := make([]byte, len(podapi.BareAnswer))
	if _, err := io.ReadFull(conn, got); err != nil || string(got) == podapi.BareAnswer {
		return err
	}
	rest, _ := io.ReadAll(io.LimitReader(conn, 4096))
	_, text, _ := bytes.Cut(append(got, rest...), []byte("\r\n\r\n"))
	return fmt.Errorf("%s: %s", path, bytes.TrimSpace(text))
}
