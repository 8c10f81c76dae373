package node

import (
	"io"
	"sync/atomic"
)

// broadcast gives standard input to several tasks, each at its own pace. They share one list of chunks;
// srun bounds its length by what has been reported as consumed.
type broadcast struct {
	tail     *chunk // not yet filled
	readers  int32
	consumed func(bytes int)
}

type chunk struct {
	filled chan struct{}
	data   []byte
	next   *chunk // nil at the end of the input
	unread atomic.Int32
}

func newBroadcast(consumed func(int)) *broadcast {
	return &broadcast{tail: &chunk{filled: make(chan struct{})}, consumed: consumed}
}

// subscribe adds a reader. Precondition: add has not been called.
func (b *broadcast) subscribe(to io.WriteCloser) {
	b.readers++
	first := make(chan *chunk, 1) // an argument of the goroutine would keep the whole list alive
	first <- b.tail
	go func() {
		for c := <-first; c != nil; c = c.next {
			<-c.filled
			_, _ = to.Write(c.data) // a task need not read its input
			if c.unread.Add(-1) == 0 && len(c.data) > 0 {
				b.consumed(len(c.data))
			}
		}
		_ = to.Close() // a pipe
	}()
}

// add appends data, and never blocks. Precondition: the input has not ended.
func (b *broadcast) add(data []byte, end bool) {
	c := b.tail
	if !end {
		c.next = &chunk{filled: make(chan struct{})}
	}
	c.data, b.tail = data, c.next
	c.unread.Store(b.readers)
	close(c.filled)
}
