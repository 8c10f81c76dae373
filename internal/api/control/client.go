package control

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
)

// Deadlines of the client. A lamd that does not lead may wait up to 10 s for
// an election before it takes an order.
const (
	dialTimeout   = 2 * time.Second
	answerTimeout = 20 * time.Second // of an order
	readTimeout   = 5 * time.Second  // of what only reads; streams bring a Beat in that time
	retryPause    = 100 * time.Millisecond
	retryFor      = 15 * time.Second
	tellAfter     = 3 * time.Second // refusals that last this long are no mere election
	restartMax    = 5 * time.Second // how long the socket of a lamd that is restarted may be away
)

// Headers of the protocol.
const (
	HeaderKey = "X-Lam-Key" // the key of a submission
	HeaderOld = "X-Lam-Old" // why an answer is what one lamd knew last, not what the leader knows
)

// ErrNoDaemon says that no lamd could be reached: none was booted, or all are
// dead.
var ErrNoDaemon = errors.New("no lamd answers")

// Client talks to whichever lamd of the cluster answers. When the one it talks
// to dies, calls that may be repeated go on with another. It is safe for
// concurrent use; it holds no connection that needs to be closed when idle.
type Client struct {
	sockets func() []string
	where   string

	// Notice is told what the user should know while a call waits or answers with an
	// old listing. It may be nil. Set before use.
	Notice func(string)
	// Old says that listings may be old ones while nobody leads the cluster.
	// They are marked as such. Set before use.
	Old bool

	mu   sync.Mutex // guards below
	last string     // the socket that answered last, tried first
	mute string     // the socket that failed last, tried last
	told string     // the newest notice
	lack bool       // a lamd has said what the cluster lacks, and all is not well again
}

// NewClient returns a client of the cluster whose lamds listen on the unix
// sockets that the function lists; it is called anew for every attempt, so
// nodes may come and go. where names the place in error messages: the runtime
// directory.
func NewClient(sockets func() []string, where string) *Client {
	return &Client{sockets: sockets, where: where}
}

// request is one call. again says that it may be sent twice: it only reads, or
// its second arrival changes nothing.
type request struct {
	method, path string
	in           any // is encoded as the body, unless nil
	body         []byte
	key          string // makes a submission one, however often it arrives
	again        bool
	againPath    string        // replaces path after the first attempt, unless empty
	silence      time.Duration // how long lamd may say nothing; 0: as long as ctx allows
	patient      bool          // a lamd that hangs, or has no leader, is waited for as long as ctx allows
	stream       bool          // the answer is read by the caller, while it comes
}

// call sends r and decodes the answer into out, unless that is nil.
//
// Expected errors: *apierror.Error as the server put it; ErrNoDaemon; the context's.
func (c *Client) call(ctx context.Context, r request, out any) (err error) {
	if r.in != nil {
		if r.body, err = json.Marshal(r.in); err != nil {
			return fmt.Errorf("encode %s %s: %w", r.method, r.path, err)
		}
	}
	_, err = c.answer(ctx, r, out)
	return err
}

// list is call for what only reads and may be old; it returns whether it is.
func (c *Client) list(ctx context.Context, path string, out any) (old bool, err error) {
	if c.Old {
		path += "?old=1"
	}
	return c.answer(ctx, request{method: http.MethodGet, path: path, again: true, silence: readTimeout}, out)
}

// isOld passes on what an answer says of its age.
func (c *Client) isOld(resp *http.Response) bool {
	why := resp.Header.Get(HeaderOld)
	c.notice(why)
	return why != ""
}

// answer is call; old says that nobody leads, and this is what one lamd knew.
func (c *Client) answer(ctx context.Context, r request, out any) (old bool, err error) {
	resp, err := c.send(ctx, r)
	if err != nil {
		return false, err
	}
	defer func() { _ = resp.Body.Close() }()
	old = c.isOld(resp)
	if out == nil {
		return old, nil
	}
	if err := json.NewDecoder(resp.Body).Decode(out); err != nil {
		return old, fmt.Errorf("answer to %s %s: %w", r.method, r.path, err)
	}
	return old, nil
}

// send tries the lamds in turn until one answers r. The caller closes the
// body of the response, whose status is 2xx.
func (c *Client) send(ctx context.Context, r request) (*http.Response, error) {
	t := trial{request: r}
	for {
		resp, err := c.round(ctx, r)
		if err == nil {
			return resp, nil
		}
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if err := t.failed(err, c); err != nil {
			return nil, err
		}
		r.path = cmp.Or(r.againPath, r.path)
		if !wait.Sleep(ctx, retryPause) {
			return nil, context.Cause(ctx)
		}
	}
}

// trial is a request that has not been answered yet.
type trial struct {
	request
	deadline time.Time // counts from the first failure: an answer may take long before
	refusing time.Time // since when every answer is a refusal
}

// failed takes the outcome of a round and returns the error to give up with,
// nil to try again.
func (t *trial) failed(err error, c *Client) error {
	var stop *stopError
	var refused *apierror.Error
	var cut *cutError
	now := time.Now()
	silent := t.patient && hangs(err) && c.met() // the job is likely to go on when the lamd does
	heard := errors.As(err, &refused) || errors.As(err, &cut)
	if heard && t.patient || silent || t.deadline.IsZero() {
		t.deadline = now.Add(retryFor)
	}
	left := t.deadline.Sub(now)
	switch {
	case errors.As(err, &stop):
		return stop.err
	case refused != nil && left < 0:
		return refused
	case errors.Is(err, errNoSocket) && (!c.met() || left < retryFor-restartMax), !t.again, left < 0:
		return apierror.New(apierror.Unavailable, "%w in %s: %v", ErrNoDaemon, c.where, err)
	case refused == nil:
		if silent {
			c.notice("no lamd answers, though one is there: it is stopped, or its host is very slow; waiting")
		}
		t.refusing = time.Time{}
		return nil
	case t.refusing.IsZero():
		t.refusing = now
	}
	if refused.Tell && c.firstLack() || now.Sub(t.refusing) > tellAfter && !c.hasTold() {
		c.notice(refused.Text + "; waiting")
	}
	return nil
}

// notice passes text on to the user, unless it is the newest notice already. The
// empty text says that all is well again.
func (c *Client) notice(text string) {
	c.mu.Lock()
	news := text != c.told
	c.told = text
	c.lack = c.lack && text != ""
	c.mu.Unlock()
	if news && text != "" && c.Notice != nil {
		c.Notice(text)
	}
}

// firstLack reports whether no lamd has said before what the cluster lacks. When a network
// fails, each of them misses others.
func (c *Client) firstLack() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := !c.lack
	c.lack = true
	return first
}

// hasTold reports whether the user knows of something that is not over.
func (c *Client) hasTold() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.told != ""
}

// met reports whether a lamd has ever answered: if so, one that is not there
// may be about to come back.
func (c *Client) met() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last != ""
}

// stopError wraps an error after which no other lamd is asked.
type stopError struct{ err error }

func (e *stopError) Error() string { return e.err.Error() }
func (e *stopError) Unwrap() error { return e.err }

// cutError says that an answer began and did not come to its end.
type cutError struct{ err error }

func (e *cutError) Error() string { return "the answer was cut short: " + e.err.Error() }
func (e *cutError) Unwrap() error { return e.err }

var errNoSocket = errors.New("nothing is booted there (see `lam boot`)")

// round asks every lamd once.
func (c *Client) round(ctx context.Context, r request) (*http.Response, error) {
	sockets := c.order()
	if len(sockets) == 0 {
		return nil, c.noSocket()
	}
	var last error
	for i, s := range sockets {
		if !r.again && i < len(sockets)-1 && !c.met() && c.isHung(ctx, s) { // it cannot be sent to another afterwards
			c.remember(s, false)
			continue
		}
		resp, err := c.ask(ctx, s, r)
		c.remember(s, err == nil)
		if err == nil {
			return resp, nil
		}
		var stop *stopError
		var refused *apierror.Error
		known := r.patient && errors.As(err, &refused) // the others would say the same; they are asked next
		if errors.As(err, &stop) || ctx.Err() != nil || known {
			return nil, err
		}
		if tells(err) >= tells(last) {
			last = err
		}
		r.path = cmp.Or(r.againPath, r.path)
	}
	return nil, last
}

// isHung reports whether a lamd takes connections and says nothing. Any answer will do, so it is
// asked for a page that takes no work: one that does not exist.
func (c *Client) isHung(ctx context.Context, socket string) bool {
	resp, err := c.ask(ctx, socket, request{method: http.MethodGet, path: "/v1/awake", again: true, silence: dialTimeout})
	if err == nil {
		_ = resp.Body.Close()
	}
	return hangs(err)
}

// tells orders errors by how much they say, whichever lamd was asked last: one
// that answered, or began to, tells more than a dead node's socket, most of all if it
// knows what is missing.
func tells(err error) int {
	var refused *apierror.Error
	var cut *cutError
	switch {
	case hangs(err):
		return 2
	case errors.As(err, &cut):
		return 1
	case !errors.As(err, &refused):
		return 0
	case !refused.Tell:
		return 3
	}
	return 4
}

// hangs reports whether a lamd is there and says nothing. In time its socket takes no more
// connections.
func hangs(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, syscall.EAGAIN)
}

// noSocket says why there is no lamd to ask.
func (c *Client) noSocket() error {
	if _, err := os.ReadDir(c.where); errors.Is(err, fs.ErrPermission) {
		return &stopError{apierror.New(apierror.Forbidden, "the cluster in %s is another user's: %w", c.where, err)}
	}
	return errNoSocket
}

// remember notes how a lamd did, for order.
func (c *Client) remember(socket string, well bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case !well:
		c.mute = socket
	case c.mute == socket:
		c.mute = ""
	}
	if well {
		c.last = socket
	}
}

// distrust puts the lamd that answered last at the end of order, because it broke off
// a stream. If another has answered meanwhile, that one is passed over once.
func (c *Client) distrust() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mute = c.last
}

// order returns the sockets: the one that answered last, then the others in
// an order that spreads clients over the nodes. One that failed comes last: a
// lamd that hangs takes connections all the same.
func (c *Client) order() []string {
	all := c.sockets()
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	c.mu.Lock()
	defer c.mu.Unlock()
	rank := func(s string) int {
		switch s {
		case c.mute:
			return 2
		case c.last:
			return 0
		}
		return 1
	}
	slices.SortStableFunc(all, func(a, b string) int { return rank(a) - rank(b) })
	return all
}
