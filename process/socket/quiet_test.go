package socket

import (
	"context"
	"errors"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/sockhistory"
	"github.com/lampause/lampause/test/formattest"
)

// recordingPod is a hostedPod in which the test plays pod-init. All sockets begin with the same history.
type recordingPod struct {
	*hostedPod
	changed       map[uint64]sockhistory.History // by inode
	calls         atomic.Int64
	noDiagnostics bool
}

// newRecordingPod returns a pod with connections from fds[1] to fds[2], from fds[3] to fds[4], and so on.
func newRecordingPod(t *testing.T, connections int) *recordingPod {
	p := &recordingPod{hostedPod: newHostedPod(t), changed: map[uint64]sockhistory.History{}}
	p.streams.sys = kernel.New(func(op string, _ int) unix.Errno {
		if p.calls.Add(1); p.noDiagnostics && op == "sock_diag counters" {
			return unix.ENOENT
		}
		return 0
	})
	p.UseHistories(func(_ context.Context, inodes []uint64) (all []sockhistory.History, _ error) {
		for _, inode := range inodes {
			history, changed := p.changed[inode]
			if !changed {
				history = sockhistory.New(0, true)
			}
			all = append(all, history)
		}
		return all, nil
	})
	listener, at := p.listen()
	for range connections {
		p.dial(at)
		p.accept(listener)
	}
	return p
}

func (p *recordingPod) setKeepIdle(fd, seconds int, history sockhistory.History) {
	var st unix.Stat_t
	formattest.Must(p.t, unix.Fstat(fd, &st), unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, seconds))
	p.changed[st.Ino] = history
}

// deliver sends text, and waits for the acknowledgement of all that was sent.
func (p *recordingPod) deliver(fd int, text string, flags int) {
	if text != "" {
		formattest.Must(p.t, unix.Send(fd, []byte(text), flags))
	}
	for n, _ := p.sys.SockIoctl(fd, unix.SIOCOUTQ); n > 0; n, _ = p.sys.SockIoctl(fd, unix.SIOCOUTQ) {
		time.Sleep(time.Millisecond)
	}
}

// wantAsIfReadSingly compares a checkpoint with one on a kernel without socket diagnostics.
func (p *recordingPod) wantAsIfReadSingly() {
	p.t.Helper()
	got, err := p.checkpoint("classes")
	classes := p.cache.classes
	p.noDiagnostics = true
	want, wantErr := p.checkpoint("singly")
	p.noDiagnostics, p.cache.classes = false, classes
	formattest.Must(p.t, err, wantErr)
	for i, w := range want.Ends {
		if g := got.Ends[i]; !reflect.DeepEqual(g, w) {
			p.t.Errorf("socket %d:\n got %#o %+v\nwant %#o %+v", i, g.Flags, g.TCP, w.Flags, w.TCP)
		}
	}
}

func TestClassesChangeNoRecord(t *testing.T) {
	p := newRecordingPod(t, 7)
	fds := p.fds
	p.wantAsIfReadSingly()
	for round := range 2 {
		p.setKeepIdle(fds[1], 10+round, sockhistory.Unknown)
		p.setKeepIdle(fds[2], 20+round, sockhistory.New(uint64(4+4*round), true))
		p.setKeepIdle(fds[3], 30+round, sockhistory.New(uint64(4+4*round), false))
		p.setKeepIdle(fds[4], 40+round, sockhistory.New(uint64(4+4*round), false))
		p.deliver(fds[5], "unread", 0)
		for i, o := range sockhistory.UnrecordedOptions() {
			formattest.Must(t, unix.SetsockoptInt(fds[7+i], unix.IPPROTO_TCP, int(o.Number), round))
		}
		formattest.Must(t, unix.SetNonblock(fds[10], round == 0), unix.Shutdown(fds[11+2*round], round)) // reading, then writing
		p.deliver(fds[13], "", 0)
		p.wantAsIfReadSingly()
	}
}

func TestUrgentDataPostponesCheckpoint(t *testing.T) {
	p := newRecordingPod(t, 2)
	p.wantAsIfReadSingly()
	wantRefusal := func(after string, flags int) {
		p.deliver(p.fds[3], after, flags)
		_, err := p.checkpoint("1")
		if refusal, ok := errors.AsType[*Refusal](err); !ok || !refusal.Retry() {
			t.Fatalf("after %q: got %v, want a refusal for now", after, err)
		}
	}
	wantRefusal("!", unix.MSG_OOB)
	_, _, err := unix.Recvfrom(p.fds[4], make([]byte, 1), unix.MSG_OOB)
	formattest.Must(t, err)
	p.wantAsIfReadSingly()
	wantRefusal("behind the mark", 0)
	p.noDiagnostics = true
	wantRefusal("", 0)
	got := make([]byte, 32)
	n, err := unix.Read(p.fds[4], got)
	if formattest.Must(t, err); string(got[:n]) != "behind the mark" {
		t.Errorf("the program reads %q", got[:n])
	}
	p.noDiagnostics = false
	p.wantAsIfReadSingly()
}

// Its first checkpoint borrows a quiet end, and reads the unrecorded options. The hook sees neither /proc nor close(2).
func TestCallsPerQuietEnd(t *testing.T) {
	count := func(ends int) int64 {
		p := newRecordingPod(t, ends/2)
		_, err := p.checkpoint("1")
		formattest.Must(t, err)
		return p.calls.Load()
	}
	if more := count(300) - count(100); more/200 > 4 {
		t.Errorf("200 more ends take %d more calls, want 4 each", more)
	}
}
