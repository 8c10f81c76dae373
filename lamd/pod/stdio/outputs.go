package stdio

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// streamKey names one output of one rank.
type streamKey struct {
	rank job.Rank
	fd   int // 1 or 2
}

// outStream is what one rank writes to one descriptor: a pipe that the supervisor
// reads, and the file that keeps the bytes. Guarded by outputs.mu.
type outStream struct {
	key   streamKey
	read  *os.File // non-blocking
	raw   syscall.RawConn
	write *os.File // what the rank inherits; kept, so that a killed rank does not end the stream
	file  *os.File
	base  int64  // offset of the file's first byte
	low   int64  // offset of the first byte that is kept, base or higher
	size  int64  // offset of the next byte
	eof   bool   // the rank has ended and everything was read
	last  bool   // the rank has ended: the stream ends once everything was read
	held  []byte // read from the pipe, but not yet written because the disk is full
	told  bool   // the full file was logged

	acked    int64           // a reader has the bytes below this offset
	ackedGen job.Incarnation // and has seen the rollbacks up to this one
	peeked   int             // bytes at the front of the pipe that are in the file already

	readBefore int64 // as acked, according to the image from which the pod was rebuilt
}

// rewind says that the bytes from offset at on are new: a recovery, in incarnation gen, discarded
// the old ones.
type rewind struct {
	gen job.Incarnation
	at  map[streamKey]int64
}

// outputs collects what the ranks of a pod write, without loss, and serves it
// from any offset. Safe for concurrent use.
type outputs struct {
	dir string
	log zerolog.Logger

	mu      sync.Mutex // guards below
	streams map[streamKey]*outStream
	changed chan struct{} // closed and replaced when anything changes
	rewinds []rewind
	gen     job.Incarnation     // of the last rewind
	covered map[streamKey]int64 // what the newest committed epoch covers, see cursor.covered; nil before the first
	readers map[*cursor]bool    // the readers that are following now

	room     *sync.Cond    // signalled when back-pressure may have ended
	filled   chan struct{} // wakes WatchBacklog
	progress time.Time     // of the last acknowledgement or rollback
	raised   int64         // added to maxBacklog, see commitBacklog
	closed   bool
}

func newOutputs(dir string, ranks []job.Rank, log zerolog.Logger) (*outputs, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("outputs: %w", err)
	}
	o := &outputs{dir: dir, log: log, streams: map[streamKey]*outStream{}, changed: make(chan struct{}), readers: map[*cursor]bool{}}
	o.room, o.filled, o.progress = sync.NewCond(&o.mu), make(chan struct{}, 1), time.Now()
	for _, r := range ranks {
		for fd := 1; fd <= 2; fd++ {
			s, err := o.open(streamKey{r, fd})
			if err != nil {
				o.close()
				return nil, fmt.Errorf("outputs: rank %d: %w", r, err)
			}
			o.streams[s.key] = s
		}
	}
	return o, nil
}

func (o *outputs) open(k streamKey) (*outStream, error) {
	file, err := os.OpenFile(filepath.Join(o.dir, fmt.Sprintf("%d.%d", k.rank, k.fd)), os.O_CREATE|os.O_RDWR|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	r, w, err := newPipe(true, false)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	raw, err := r.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, r.Close(), w.Close(), file.Close())
	}
	return &outStream{key: k, read: r, raw: raw, write: w, file: file}, nil
}

// newPipe makes a pipe with each end non-blocking as requested. os.Pipe makes both ends
// non-blocking, which a program does not expect of its stdout.
func newPipe(readNonblock, writeNonblock bool) (r, w *os.File, err error) {
	var p [2]int
	if err := unix.Pipe2(p[:], unix.O_CLOEXEC); err != nil {
		return nil, nil, fmt.Errorf("pipe: %w", err)
	}
	err = errors.Join(unix.SetNonblock(p[0], readNonblock), unix.SetNonblock(p[1], writeNonblock))
	r, w = os.NewFile(uintptr(p[0]), "pipe-read"), os.NewFile(uintptr(p[1]), "pipe-write")
	if err != nil {
		return nil, nil, errors.Join(err, r.Close(), w.Close())
	}
	return r, w, nil
}

// rankEnd returns what the rank inherits as descriptor fd. It stays owned by
// o.
func (o *outputs) rankEnd(r job.Rank, fd int) *os.File { return o.streams[streamKey{r, fd}].write }

// run collects until ctx ends.
func (o *outputs) run(ctx context.Context) error {
	var wg sync.WaitGroup
	for _, s := range o.streams {
		wg.Go(func() { o.collect(s) })
	}
	<-ctx.Done()
	o.close()
	wg.Wait()
	return ctx.Err()
}

// close ends all collectors. The lock is not held: Close waits for a collector
// that is about to take it.
func (o *outputs) close() {
	for _, s := range o.streams { // the map does not change
		_ = s.read.Close() // what is left in the pipe was not asked for
		_ = s.write.Close()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
	o.room.Broadcast()
	o.notify()
}

// notify wakes the readers. Precondition: mu is held.
func (o *outputs) notify() {
	close(o.changed)
	o.changed = make(chan struct{})
}

// storeRetry is the delay before a failed write to the file is retried.
const storeRetry = 100 * time.Millisecond

// collect moves one stream from its pipe to its file until the pipe is closed.
// While the file cannot be written the rank blocks in its pipe, which loses
// nothing; the read deadline is when to try again.
func (o *outputs) collect(s *outStream) {
	buf := make([]byte, 64<<10)
	for {
		o.awaitRoom(s)
		err := s.raw.Read(func(uintptr) bool { return o.collectOne(s, buf) })
		if errors.Is(err, os.ErrDeadlineExceeded) {
			err = s.read.SetReadDeadline(time.Time{})
		}
		if err != nil {
			return
		}
	}
}

// collectOne moves one buffer. It returns false when there is nothing to do until the pipe is
// readable or the deadline passes.
func (o *outputs) collectOne(s *outStream, buf []byte) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if s.eof { // a rollback may open it again
		return false
	}
	if o.blocked(s) {
		return true
	}
	n, err := s.take(buf)
	if errors.Is(err, unix.EAGAIN) && s.last {
		s.eof = true
	}
	if len(s.held) > 0 && !s.told {
		s.told = true
		o.log.Error().Err(err).Int("fd", s.key.fd).Msg("output is not stored; the rank waits with more of it")
	}
	if n > 0 || s.eof {
		o.notify()
	}
	return err == nil
}

// take moves one buffer from the pipe to the file. Bytes that cannot be written are held, and
// written first the next time. Precondition: mu is held.
//
// Expected errors: unix.EAGAIN when the pipe is empty.
func (s *outStream) take(buf []byte) (int, error) {
	if len(s.held) == 0 {
		n, err := s.fromPipe(buf)
		if err != nil {
			return 0, err
		}
		stored := min(n, s.peeked)
		s.held, s.peeked = buf[stored:n], s.peeked-stored
	}
	n, err := s.file.WriteAt(s.held, s.size-s.base)
	s.size += int64(n)
	s.held = bytes.Clone(s.held[n:]) // buf is the caller's
	if err != nil {
		err = fmt.Errorf("output of rank %d: %w", s.key.rank, err)
		return n, errors.Join(err, s.read.SetReadDeadline(time.Now().Add(storeRetry)))
	}
	return n, nil
}

func (s *outStream) fromPipe(buf []byte) (int, error) {
	var n int
	var err error
	cerr := s.raw.Control(func(fd uintptr) {
		for {
			n, err = unix.Read(int(fd), buf)
			if !errors.Is(err, unix.EINTR) {
				return
			}
		}
	})
	return n, cmp.Or(cerr, err)
}

// drain stores what is in the pipes of the given ranks, all ranks when none are given,
// and returns where each stream stands. Precondition for an exact answer: the
// ranks are frozen or gone.
func (o *outputs) drain(ranks ...job.Rank) (map[streamKey]int64, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	at := map[streamKey]int64{}
	buf := make([]byte, 64<<10)
	for k, s := range o.streams {
		if len(ranks) > 0 && !slices.Contains(ranks, k.rank) {
			continue
		}
		stored := o.blocked(s) && len(s.held) == 0 && s.peek() == nil
		for !stored {
			if _, err := s.take(buf); errors.Is(err, unix.EAGAIN) {
				break
			} else if err != nil {
				return nil, fmt.Errorf("drain output of rank %d: %w", k.rank, err)
			}
		}
		at[k] = s.size
	}
	o.notify()
	return at, nil
}

// ended marks the streams of an ended rank: they end with what is in the pipes now. Later output of
// a child that still holds the pipes is lost. After an error the streams end once the rest has been
// written to the file.
func (o *outputs) ended(r job.Rank) error {
	_, err := o.drain(r)
	o.mu.Lock()
	defer o.mu.Unlock()
	for fd := 1; fd <= 2; fd++ {
		s := o.streams[streamKey{r, fd}]
		s.eof, s.last = err == nil, true
		if err != nil {
			err = errors.Join(err, s.read.SetReadDeadline(time.Now().Add(storeRetry)))
		}
	}
	o.room.Broadcast()
	o.notify()
	return err
}

// rewindTo discards what was written after the offsets: it empties the pipes, truncates the files,
// and notifies the readers. It needs no disk space. Precondition: the ranks are frozen or gone.
func (o *outputs) rewindTo(at map[streamKey]int64, gen job.Incarnation) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	buf := make([]byte, 64<<10)
	for k, off := range at {
		s := o.streams[k]
		if s == nil || off > s.size || off < s.base {
			return fmt.Errorf("rewind output of rank %d: offset %d is not kept", k.rank, off)
		}
		var err error
		for s.held = nil; err == nil; {
			_, err = s.fromPipe(buf)
		}
		if !errors.Is(err, unix.EAGAIN) {
			return fmt.Errorf("rewind output of rank %d: %w", k.rank, err)
		}
		if err := s.file.Truncate(off - s.base); err != nil {
			return fmt.Errorf("rewind output of rank %d: %w", k.rank, err)
		}
		s.size, s.eof, s.last, s.peeked = off, false, false, 0
		s.low, s.acked, s.readBefore = min(s.low, off), min(s.acked, off), min(s.readBefore, off)
	}
	o.tell(rewind{gen: gen, at: at})
	return nil
}

// tell lets readers know of a rewind. Precondition: mu is held.
func (o *outputs) tell(rw rewind) {
	o.gen, o.progress = rw.gen, time.Now()
	o.room.Broadcast()
	o.rewinds = append(o.rewinds, rw)
	o.notify()
}

// tail returns the bytes [from, to) of a stream, as far as they are kept; the
// offset of the first byte comes with them.
func (o *outputs) tail(k streamKey, from, to int64) (int64, []byte, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.streams[k]
	from = max(from, s.low)
	if to < from {
		return to, nil, nil
	}
	b := make([]byte, to-from)
	_, err := s.file.ReadAt(b, from-s.base)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, nil, fmt.Errorf("read output of rank %d: %w", k.rank, err)
	}
	return from, b, nil
}

// seed gives the streams of a rebuilt pod their history. A reader may have read further while the
// pod was elsewhere; it is notified, as after a rollback.
func (o *outputs) seed(past State, gen job.Incarnation) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	at := past.at()
	for _, p := range past.Outputs {
		s := o.streams[streamKey{p.Rank, p.FD}]
		if s == nil {
			return fmt.Errorf("output: no stream %d of rank %d", p.FD, p.Rank)
		}
		n, err := io.Copy(io.NewOffsetWriter(s.file, 0), p.text())
		if err != nil {
			return fmt.Errorf("output of rank %d: %w", p.Rank, err)
		}
		if err := s.file.Truncate(n); err != nil {
			return fmt.Errorf("output of rank %d: %w", p.Rank, err)
		}
		base := p.Offset - n
		s.base, s.low, s.acked, s.size = base, base, base, p.Offset
		s.readBefore = p.Offset - p.Unread
		at[s.key] -= p.Rewritten
	}
	o.tell(rewind{gen: gen, at: at})
	return nil
}

// maxFrame bounds the data of one frame, in bytes.
const maxFrame = 32 << 10

// cursor is the position of one reader.
type cursor struct {
	gen     job.Incarnation // the newest whose rewinds it has seen
	pos     map[streamKey]int64
	eof     map[streamKey]bool
	covered bool  // it gets only what no rollback takes back; the rest is in the archive of the ended job
	tail    int64 // of an onlooker, which gets the newest bytes of each stream and has none kept for it; 0 = read all
	acks    bool  // it acknowledges what arrives; otherwise what is sent counts as acknowledged
	begun   bool  // next has been called

	askAt map[streamKey]int64 // where it is asked for an acknowledgement, see awaitAcks
}

// next returns the frames that a reader has not seen, at most one per stream, and a channel that
// signals when there may be more. done means that every stream that the reader follows has ended.
func (o *outputs) next(c *cursor) (frames []job.Output, more <-chan struct{}, done bool, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	// Acknowledgements may have gone to a pod that is lost. An empty frame asks for another.
	// Such a reader also gets a frame of every stream in a new incarnation, to know that it has all rewinds.
	ask, announce := false, false
	if c.acks && (!c.begun || c.gen != o.gen) {
		all, _ := o.backlog()
		ask, announce, c.begun = all > liveBacklog/4, o.gen != 0, true
	}
	frames = o.rewound(c)
	done = true
	for k, pos := range c.pos {
		s := o.streams[k]
		if pos < s.low {
			pos = s.low // lost with a node before it was read, or not kept any more
		}
		end := s.size
		if c.covered {
			end = min(end, o.covered[k])
		}
		if c.tail > 0 {
			pos = max(pos, end-c.tail)
		}
		n := min(end-pos, maxFrame)
		f := job.Output{Rank: k.rank, FD: k.fd, Offset: pos, Gen: o.gen}
		if n > 0 {
			f.Data = make([]byte, n)
			if _, err := s.file.ReadAt(f.Data, pos-s.base); err != nil {
				return nil, nil, false, fmt.Errorf("read output of rank %d: %w", k.rank, err)
			}
		}
		c.pos[k] = pos + max(n, 0)
		if c.tail == 0 && !c.acks {
			o.acknowledge(s, c.pos[k], o.gen)
		}
		f.EOF = s.eof && c.pos[k] == s.size && !c.covered // a rollback may yet take the end back
		askAt, due := c.askAt[k]
		if due = due && n <= 0 && pos >= askAt; due {
			delete(c.askAt, k)
		}
		if n > 0 || f.EOF && !c.eof[k] || due || announce || ask && pos > s.acked {
			frames = append(frames, f)
		}
		c.eof[k] = f.EOF
		done = done && f.EOF
	}
	if !c.acks {
		o.trim()
	}
	return frames, o.changed, done, nil
}

// rewound moves a reader back over the rewinds that it has not seen, and returns the frames that
// announce them. Precondition: mu is held.
func (o *outputs) rewound(c *cursor) []job.Output {
	var out []job.Output
	for _, rw := range o.rewinds {
		if rw.gen <= c.gen {
			continue
		}
		for k, at := range rw.at {
			if pos, ok := c.pos[k]; ok && pos > at {
				c.pos[k], c.eof[k] = at, false
				out = append(out, job.Output{Rank: k.rank, FD: k.fd, Offset: at, Gen: rw.gen})
			}
		}
	}
	c.gen = o.gen
	return out
}

// keys lists the streams, stdout of the lowest rank first.
func (o *outputs) keys() []streamKey {
	return slices.SortedFunc(maps.Keys(o.streams), func(a, b streamKey) int { // the map does not change
		return cmp.Or(cmp.Compare(a.rank, b.rank), a.fd-b.fd)
	})
}
