package meter

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
)

// A child process sends its readings ahead of its answer, as lines of mark and a JSON list.
const (
	mark      = "\x1e"
	sendEvery = 200 * time.Millisecond
)

// Forward returns a context whose tasks are written to w until stop returns. Skim reads them. stop may be
// called more than once.
func Forward(ctx context.Context, w io.Writer) (_ context.Context, stop func()) {
	b := &Board{}
	send := func() {
		line, _ := json.Marshal(b.Readings()) //nolint:errcheck // numbers and strings
		fmt.Fprintf(w, "%s%s\n", mark, line)  // the answer that follows fails in the same way
	}
	ticking, cancel := context.WithCancel(ctx)
	var sender sync.WaitGroup
	sender.Go(func() {
		for range wait.Ticks(ticking, sendEvery) {
			send()
		}
		send()
	})
	return b.Attach(ctx, Subject{}), func() {
		cancel()
		sender.Wait()
	}
}

// Skim repeats the tasks that Forward has written to r as tasks of ctx. It returns the rest of r as soon as
// that begins.
func Skim(ctx context.Context, r io.Reader) io.Reader {
	in := bufio.NewReader(r)
	running := map[Stage]*Task{}
	ended := map[Stage]uint32{}
	defer func() {
		for _, t := range running {
			t.end(false)
		}
	}()
	for {
		first, err := in.Peek(len(mark))
		if err != nil {
			return failed{err}
		}
		if string(first) != mark {
			return in
		}
		line, err := in.ReadSlice('\n')
		var all []Reading
		if err == nil {
			err = json.Unmarshal(line[len(mark):], &all)
		}
		if err != nil {
			return failed{err}
		}
		for _, got := range all {
			if id, ok := ended[got.Stage]; ok && id == got.ID || !got.Valid() || got.Stage == Work {
				continue
			}
			if running[got.Stage] == nil {
				_, running[got.Stage] = Begin(ctx, got.Stage, got.Total)
			}
			if running[got.Stage].follow(got); got.Ended {
				ended[got.Stage] = got.ID
				delete(running, got.Stage)
			}
		}
	}
}

// Valid reports whether a reading of another process makes sense.
func (r Reading) Valid() bool {
	const most = 1 << 48 // sums over all pods do not overflow
	return (r.Stage == Work || slices.Contains(Stages(), r.Stage)) && 0 <= r.Done && r.Done <= r.Total && r.Total <= most
}

func (t *Task) follow(r Reading) {
	if t == nil {
		return
	}
	t.total.Store(r.Total)
	if t.done.Store(r.Done); r.Ended {
		t.end(true)
	}
}

// failed is a reader that has nothing but an error.
type failed struct{ err error }

// Read implements io.Reader.
func (f failed) Read([]byte) (int, error) { return 0, f.err }
