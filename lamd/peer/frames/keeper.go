package frames

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/unixsock"
)

// How a switch is watched.
const (
	look       = time.Second
	obeyed     = 5 * time.Second // for a switch to answer; then it hangs
	startsMost = 5               // starts within startsIn; this many mean a lasting fault
	startsIn   = 30 * time.Second
)

// Keeper is the supervisor's part: it starts the switch of its pod, tells it where the
// others are, and starts another one when it ends or hangs. The link of the pod stays
// meanwhile; TCP in the pods retransmits what was in flight. Safe for concurrent use.
type Keeper struct {
	lamd string // directory of the daemon
	job  job.ID
	self job.PodAddress
	log  zerolog.Logger

	tap   *os.File // held, so that the link outlives a switch
	given *os.File // listening socket: incoming carriers queue here for the next switch

	direct *direct

	mu    sync.Mutex // guards below, and messages to the switch
	book  []job.PodAddress
	now   *child
	apart []string
}

// child is a running switch.
type child struct {
	cmd  *exec.Cmd
	conn *net.UnixConn
	in   *json.Decoder
	out  *json.Encoder
	gone chan struct{} // closed when it has been reaped
	how  error
}

// Config of a Keeper.
type Config struct {
	Job  job.ID
	Pod  string // directory of the pod, for Socket
	Lamd string // directory of the daemon that serves an Exchange
	Log  zerolog.Logger
}

// Keep starts the switch for the link whose other end is tap. The keeper takes ownership of
// tap. Run must follow.
//
// Expected errors: those of fork(2) and exec(2); what the switch says of the book.
func Keep(c Config, tap *os.File, self job.PodAddress, book []job.PodAddress) (*Keeper, error) {
	k := &Keeper{lamd: c.Lamd, job: c.Job, self: self, book: book, tap: tap, log: c.Log}
	err := k.listen(filepath.Join(c.Pod, Socket))
	if err == nil {
		k.direct, err = newDirect(c, self, book)
	}
	if err == nil {
		err = k.start()
	}
	if err != nil {
		k.close()
		return nil, fmt.Errorf("frames: %w", err)
	}
	return k, nil
}

// listen makes the socket for carriers that others make.
func (k *Keeper) listen(path string) error {
	ln, err := listenOwn(path)
	if err != nil {
		return err
	}
	k.given, err = ln.File()
	return errors.Join(err, ln.Close())
}

// listenOwn makes a socket for the owner of a pod and its daemon. The path may be left over
// from a failed attempt.
func listenOwn(path string) (*net.UnixListener, error) {
	ln, err := unixsock.Listen("unixpacket", path, 0o600)
	if err == nil {
		ln.SetUnlinkOnClose(false)
	}
	return ln, err
}

// start starts a switch and gives it its orders.
func (k *Keeper) start() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	theirs := os.NewFile(uintptr(pair[1]), "orders")
	defer func() { _ = theirs.Close() }() // the switch has its copy
	conn, err := fileConn(uintptr(pair[0]), "orders")
	if err != nil {
		return err
	}
	// The switch ends with this process, when its order socket is closed.
	cmd := exec.CommandContext(context.Background(), "/proc/self/exe", Command)
	cmd.Env, cmd.Dir = os.Environ(), "/"
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	cmd.ExtraFiles = []*os.File{theirs, k.tap, k.given} // ordersFD, tapFD, givenFD
	if err := cmd.Start(); err != nil {
		return errors.Join(err, conn.Close())
	}
	c := &child{cmd: cmd, conn: conn, in: json.NewDecoder(conn), out: json.NewEncoder(conn), gone: make(chan struct{})}
	go func() { // ends with the switch, which ends at the latest with this process
		c.how = cmd.Wait()
		close(c.gone)
	}()
	k.now = c
	return k.tell()
}

// Tell gives the switch a new book. When it returns, the pods that are not in it are
// cut off.
//
// Expected errors: what the switch says of the book. An unresponsive switch is not an
// error: it is killed, and the next one starts with the new book.
func (k *Keeper) Tell(book []job.PodAddress) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.book = book
	k.direct.tell(book)
	return k.tell()
}

// tell gives the switch its orders, and ends it if it does not answer. Precondition:
// mu is held.
func (k *Keeper) tell() error {
	c := k.now
	if err := c.conn.SetDeadline(time.Now().Add(obeyed)); err != nil {
		return err
	}
	var r report
	err := c.out.Encode(orders{Job: k.job, Self: k.self, Book: k.book, Lamd: k.lamd})
	if err == nil {
		err = c.in.Decode(&r)
	}
	if err != nil {
		k.log.Warn().Err(err).Msg("the pod's switch does not answer; ending it")
		_ = c.cmd.Process.Kill() // else it has ended already
		return nil
	}
	if !slices.Equal(k.apart, r.Apart) {
		k.apart = r.Apart
		if len(r.Apart) > 0 {
			k.log.Warn().Str("pods", strings.Join(r.Apart, "; ")).Msg("other pods cannot be reached")
		} else {
			k.log.Info().Msg("all other pods can be reached again")
		}
	}
	if r.Error != "" {
		return errors.New(r.Error)
	}
	return nil
}

func (k *Keeper) current() *child {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.now
}

// Run keeps a switch running until ctx ends.
//
// Expected errors: ctx.Err(); an error that switches keep failing: the pod cannot
// communicate, and must not hang.
func (k *Keeper) Run(ctx context.Context) error {
	defer k.close()
	ctx, cancel := context.WithCancel(ctx)
	var takes sync.WaitGroup
	defer takes.Wait()
	defer cancel()
	takes.Go(func() { _ = accept(ctx, k.direct.ln, k.direct.welcome, k.log) }) // ends with ctx alone
	return k.watch(ctx)
}

// watch replaces switches that end or hang.
func (k *Keeper) watch(ctx context.Context) error {
	t := time.NewTicker(look)
	defer t.Stop()
	var starts []time.Time
	for {
		c := k.current()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-t.C:
			k.mu.Lock()
			err := k.tell()
			k.mu.Unlock()
			if err != nil {
				return fmt.Errorf("switch: %w", err)
			}
		case <-c.gone:
			_ = c.conn.Close() // the switch is gone
			k.log.Warn().AnErr("cause", c.how).Msg("the pod's switch has ended; starting another one")
			starts = slices.DeleteFunc(append(starts, time.Now()), func(t time.Time) bool { return time.Since(t) > startsIn })
			if len(starts) > startsMost {
				return fmt.Errorf("switch: %d have ended within %v: %w", len(starts), startsIn, errors.Join(c.how, errUnkept))
			}
			if err := k.start(); err != nil {
				return fmt.Errorf("switch: %w", err)
			}
		}
	}
}

var errUnkept = errors.New("the pod has no network")

// close ends the switch.
func (k *Keeper) close() {
	if c := k.current(); c != nil {
		_ = c.conn.Close()
		_ = c.cmd.Process.Kill() // else it has ended already
		<-c.gone
	}
	if k.direct != nil {
		_ = k.direct.ln.Close() // or Run has closed it already
	}
	_ = k.tap.Close()
	_ = k.given.Close() // may be nil, which gives a harmless error
}
