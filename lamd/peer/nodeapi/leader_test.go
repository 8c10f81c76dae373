package nodeapi

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// A change ends the context at once if it is announced, and with the next leases if not.
func TestWhile(t *testing.T) {
	for _, announced := range []bool{true, false} {
		faketime.Test(t, func(t *testing.T) {
			var l Leader
			var leads atomic.Value
			var looks atomic.Int32
			leads.Store(job.NodeID("n1"))
			ctx, cancel := l.While(t.Context(), func() (job.NodeID, bool) {
				looks.Add(1)
				id, _ := leads.Load().(job.NodeID)
				return id, true
			}, "n1")
			defer cancel()
			time.Sleep(10*LeaseRenew + 1)
			l.Changed()
			if synctest.Wait(); ctx.Err() != nil || looks.Load() != 11 {
				t.Fatalf("with the same leader: %v after %d looks", ctx.Err(), looks.Load())
			}
			if leads.Store(job.NodeID("n2")); announced {
				l.Changed()
			} else {
				time.Sleep(LeaseRenew)
			}
			if synctest.Wait(); ctx.Err() == nil {
				t.Errorf("announced %t: the context outlasts its leader", announced)
			}
		})
	}
}
