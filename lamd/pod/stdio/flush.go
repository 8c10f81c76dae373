package stdio

import (
	"cmp"
	"context"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/control"
)

// FlushSocket is where ServeFlushes listens.
const FlushSocket = "@lampause-flush"

// flushWait bounds a flush. The reader acknowledges nothing while a batch job stores a checkpoint.
const flushWait = time.Second

// ServeFlushes answers each connection to the socket name once the reader has the output so far, until ctx ends. The
// answer has the pipes of rank 0's standard output and error. Other users are not served.
func (s *Streams) ServeFlushes(ctx context.Context, name string) error {
	l, err := new(net.ListenConfig).Listen(ctx, "unix", name)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { l.Close() })()
	for {
		conn, err := l.Accept()
		if err != nil {
			return cmp.Or(ctx.Err(), err)
		}
		if control.IsOwn(conn) {
			s.out.flush(flushWait)
			s.out.sendPipes(conn)
		}
		conn.Close()
	}
}

func (o *outputs) sendPipes(conn net.Conn) {
	var pipes []int
	for fd := 1; fd <= 2; fd++ {
		if raw, err := o.rankEnd(0, fd).SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { pipes = append(pipes, int(fd)) }) // fails when the pod ends
		}
	}
	if conn, ok := conn.(*net.UnixConn); ok {
		_, _, _ = conn.WriteMsgUnix([]byte{0}, unix.UnixRights(pipes...), nil) // the caller has given up
	}
}

// flush waits up to limit until a reader has the output so far. The reader may attach after the script's first lines.
func (o *outputs) flush(limit time.Duration) {
	at, deadline := o.written(), time.Now().Add(limit)
	o.mu.Lock()
	o.waitWhile(func() bool { return len(o.readers) == 0 }, limit)
	o.mu.Unlock()
	o.awaitAcks(at, time.Until(deadline))
}

// written returns how much running ranks have written, including what is still in their pipes.
func (o *outputs) written() map[streamKey]int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	at := map[streamKey]int64{}
	for k, s := range o.streams {
		queued := 0
		_ = s.raw.Control(func(fd uintptr) { queued, _ = unix.IoctlGetInt(int(fd), unix.TIOCINQ) }) // fails when the pod ends
		at[k] = s.size + int64(len(s.held)+queued-s.peeked)
	}
	return at
}
