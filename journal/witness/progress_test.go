package witness

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/test/faketime"
)

// slowInit works on an order until some time, and then hangs.
type slowInit struct {
	until time.Time
	count atomic.Uint64
}

func (s *slowInit) Ask(ctx context.Context, question []byte) ([]byte, error) {
	var o Order
	if err := json.Unmarshal(question, &o); err != nil || o.Op != Progress {
		<-ctx.Done()
		return nil, errors.Join(err, ctx.Err())
	}
	if time.Now().Before(s.until) {
		s.count.Add(1)
	}
	return answered(Answer{Progress: s.count.Load(), Awaited: "a disk"}, nil)
}

func TestOrderLastsWhileTheWitnessWorks(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		init := &slowInit{until: time.Now().Add(time.Minute)}
		ctx, cancel := progress.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := Ask(ctx, init, Order{Op: Begin})
		if err == nil || !strings.HasSuffix(err.Error(), "waiting for the journal of the job's files (begin), which waits for a disk") {
			t.Error(err)
		}
		if idle := time.Since(init.until); idle < 4*time.Second || idle > 6*time.Second {
			t.Errorf("ended %v after its last progress", idle)
		}
	})
}
