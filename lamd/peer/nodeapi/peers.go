package nodeapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/job"
)

// Port is where a node serves its node API by default, on its own address.
const Port = 7948

// Bounds of one request between daemons. Ranks may spin on every core, so a healthy daemon
// can take a while to answer; a dead node is found by gossip, not by these timeouts.
const (
	DialTimeout = 2 * time.Second
	ShortMax    = 5 * time.Second // for what needs no work

	PodUpMax   = 20 * time.Second      // from the fork of a supervisor to its first answer
	PodGoneMax = 10 * time.Second      // from the kill of a pod to its last process gone
	KillMax    = PodUpMax + PodGoneMax // a start under way is waited for

	MaxBody = 64 << 20 // JSON bodies: PMI exchanges, socket marks
)

// ErrUnknownNode says that a node's address is not known (yet).
var ErrUnknownNode = errors.New("address of node not known")

// Peers calls the node API of other daemons. It is safe for concurrent use.
type Peers struct {
	Port      int                     // of their node APIs. Set before use
	Client    *http.Client            // for what the methods do not offer
	OnFailure func(job.NodeID, error) // called for requests that fail; may be nil. Set before use

	self    *trust.Identity
	pairing *http.Client

	mu   sync.Mutex // guards below
	addr map[job.NodeID]netip.Addr
}

// NewPeers returns a client that knows the addresses of these nodes, and authenticates
// itself to them.
func NewPeers(known map[job.NodeID]netip.Addr, self *trust.Identity) *Peers {
	p := &Peers{Port: Port, self: self, addr: maps.Clone(known)} // not nil
	p.Client = &http.Client{Transport: &http.Transport{
		DialContext:         p.dial,
		MaxIdleConnsPerHost: 16,
		IdleConnTimeout:     30 * time.Second,
		WriteBufferSize:     16 << 10, // for each connection, and a leader has some to every node
		ReadBufferSize:      64 << 10, // a body of an image is read past it, in larger pieces
		DisableCompression:  true,
	}, CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse // a supervisor's answer, which its user can forge, must not send us elsewhere
	}}
	p.pairing = p.newPairingClient()
	return p
}

// dial connects to the node that is the host of a URL.
func (p *Peers) dial(ctx context.Context, _, host string) (net.Conn, error) {
	name, _, err := net.SplitHostPort(host)
	if err != nil {
		return nil, err
	}
	a, err := p.address(job.NodeID(name))
	if err != nil {
		return nil, err
	}
	return p.dialAddress(ctx, a, job.NodeID(name))
}

// dialAddress connects to the node API at an address. An empty name accepts any member.
func (p *Peers) dialAddress(ctx context.Context, a netip.Addr, name job.NodeID) (net.Conn, error) {
	d := &net.Dialer{Timeout: DialTimeout, ControlContext: userTimeout, KeepAliveConfig: net.KeepAliveConfig{
		Enable: true, Idle: 2 * time.Second, Interval: time.Second, Count: 3,
	}}
	return p.self.Dial(ctx, d, net.JoinHostPort(a.String(), strconv.Itoa(p.Port)), name)
}

// address looks a node up.
//
// Expected errors: ErrUnknownNode.
func (p *Peers) address(node job.NodeID) (netip.Addr, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	a, ok := p.addr[node]
	if !ok {
		return a, fmt.Errorf("node %s: %w", node, ErrUnknownNode)
	}
	return a, nil
}

// unackedMax bounds how long a connection may wait for an acknowledgement: the
// kernel gives up a node without power after that, not after a quarter of an
// hour (TCP_USER_TIMEOUT, tcp(7)).
const unackedMax = 5 * time.Second

func userTimeout(_ context.Context, _, _ string, c syscall.RawConn) error {
	var serr error
	if err := c.Control(func(fd uintptr) {
		serr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(unackedMax.Milliseconds()))
	}); err != nil {
		return err
	}
	return serr
}

// Learn takes a node's address.
func (p *Peers) Learn(node job.NodeID, addr netip.Addr) {
	p.mu.Lock()
	old, known := p.addr[node]
	p.addr[node] = addr
	p.mu.Unlock()
	if known && old != addr {
		p.Client.CloseIdleConnections() // they lead to the old one
	}
}

// Forget drops the address of a node that has left.
func (p *Peers) Forget(node job.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.addr, node)
}

// Known lists the nodes whose address is known.
func (p *Peers) Known() []job.NodeID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Sorted(maps.Keys(p.addr))
}

// tell passes a failure on.
func (p *Peers) tell(node job.NodeID, err error) {
	if err != nil && p.OnFailure != nil {
		p.OnFailure(node, err)
	}
}

// Close drops idle connections.
func (p *Peers) Close() {
	p.Client.CloseIdleConnections()
	if p.pairing != nil {
		p.pairing.CloseIdleConnections()
	}
}

// URL returns the URL under which Client reaches path on node's node API. Its scheme is
// http whether the connection is encrypted or not.
//
// Expected errors: ErrUnknownNode.
func (p *Peers) URL(node job.NodeID, path string) (string, error) {
	if _, err := p.address(node); err != nil {
		return "", err
	}
	return "http://" + string(node) + path, nil
}

// Call sends in as JSON (nothing when nil) and decodes the answer into out
// (nothing when nil).
//
// Expected errors: *apierror.Error for an answer that is not 2xx; transport
// errors, wrapped; the context's.
func (p *Peers) Call(ctx context.Context, node job.NodeID, method, path string, in, out any) error {
	url, err := p.URL(node, path)
	if err != nil {
		return err
	}
	err = CallJSON(ctx, p.Client, method, url, in, out)
	p.tell(node, err)
	return err
}

// Open starts a streaming GET and returns its body, which the caller closes.
func (p *Peers) Open(ctx context.Context, node job.NodeID, path string) (io.ReadCloser, error) {
	return p.open(ctx, node, http.MethodGet, path, nil)
}

// open sends a request to a node and returns the body of a good answer.
func (p *Peers) open(ctx context.Context, node job.NodeID, method, path string, body io.Reader) (io.ReadCloser, error) {
	url, err := p.URL(node, path)
	if err != nil {
		return nil, err
	}
	answer, err := apierror.Do(ctx, p.Client, method, url, body)
	if _, refused := errors.AsType[*apierror.Error](err); err != nil && !refused {
		p.tell(node, err)
		return nil, fmt.Errorf("node %s: %w", node, err)
	}
	return answer, err
}

// CallJSON is one request and answer with JSON bodies.
func CallJSON(ctx context.Context, c *http.Client, method, url string, in, out any) error {
	var body io.Reader
	if in != nil {
		b, err := json.Marshal(in)
		if err != nil {
			return fmt.Errorf("encode request: %w", err)
		}
		body = bytes.NewReader(b)
	}
	answer, err := apierror.Do(ctx, c, method, url, body)
	if err != nil {
		return err
	}
	defer answer.Close()
	if out == nil {
		_, err = io.Copy(io.Discard, io.LimitReader(answer, MaxBody))
		return err
	}
	if err := json.NewDecoder(io.LimitReader(answer, MaxBody)).Decode(out); err != nil {
		return fmt.Errorf("decode answer of %s: %w", url, err)
	}
	return nil
}

// SendRaw posts bytes as they are, and decodes the answer into out if it has a
// body.
func (p *Peers) SendRaw(ctx context.Context, node job.NodeID, path string, data []byte, out any) error {
	answer, err := p.open(ctx, node, http.MethodPost, path, bytes.NewReader(data))
	if err != nil {
		return err
	}
	defer answer.Close()
	err = json.NewDecoder(io.LimitReader(answer, MaxBody)).Decode(out)
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("decode answer of %s: %w", path, err)
	}
	return nil
}

// PodPath returns the path in a node's API for path of a supervisor (podapi).
func PodPath(id job.PodID, path string) string { return "/v1/pods/" + id.String() + path }

// PostPhase sends an op to a pod's supervisor. A refusal may come with a reply: the
// ranks that were lost.
//
// Expected errors: *apierror.Error; those of the transport.
func (p *Peers) PostPhase(ctx context.Context, node job.NodeID, id job.PodID, in podapi.PhaseRequest) (*podapi.PhaseReply, error) {
	url, err := p.URL(node, PodPath(id, podapi.PathPhase))
	if err != nil {
		return nil, err
	}
	reply, err := PostPhase(ctx, p.Client, url, in)
	p.tell(node, err)
	return reply, err
}

// PostPhase is Peers.PostPhase for a supervisor at url.
func PostPhase(ctx context.Context, c *http.Client, url string, in podapi.PhaseRequest) (*podapi.PhaseReply, error) {
	b, err := json.Marshal(in)
	if err != nil {
		return nil, fmt.Errorf("encode phase: %w", err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(b))
	if err != nil {
		return nil, err
	}
	resp, err := c.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	var out podapi.PhaseFailure
	if err := json.NewDecoder(io.LimitReader(resp.Body, MaxBody)).Decode(&out); err != nil {
		return nil, fmt.Errorf("phase %s: %s: %w", in.Op, resp.Status, err)
	}
	no := &apierror.Error{Code: out.Code, Text: out.Text}
	if out.Exit == job.ExitConflict { // the only status that a pod decides
		no.Exit = out.Exit
	}
	if resp.StatusCode == http.StatusOK {
		return &out.PhaseReply, nil
	}
	return &out.PhaseReply, no
}

// AtMost calls do(0) ... do(n-1), at most atOnce of them at a time, and waits for
// all. A negative atOnce is no limit.
func AtMost(atOnce, n int, do func(int)) {
	var g errgroup.Group
	g.SetLimit(atOnce)
	for i := range n {
		g.Go(func() error {
			do(i)
			return nil
		})
	}
	_ = g.Wait() // the functions return nil
}
