package pod

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/check/progtest"
	"github.com/lampause/lampause/internal/check/tier"
	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/job"
)

// TestGrowsBeforeWrite: a rank in a control group grows to three quarters of the limit while a copy of it
// waits to be written. The kernel once killed it.
func TestGrowsBeforeWrite(t *testing.T) {
	tier.Cluster(t)
	inOneCluster(t, func(t *testing.T) {
		group, gates := progtest.NewMemoryGroup(t, 840<<20), t.TempDir()
		h := newHarness(t, 1, 1, compile(t, "grow"), gates, "220", "180", "240", "0")
		h.spec.Backing = "copy"
		h.startAll()
		p := h.pods[0]
		group.Add(p.status.SupervisorPID, p.status.Ranks[0].PID)
		grow := func(step int) {
			if err := os.WriteFile(filepath.Join(gates, strconv.Itoa(step)), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			p.waitOutput(0, "step "+strconv.Itoa(step))
		}
		grow(1)
		h.header.Attempt++
		for _, op := range []podapi.Op{podapi.OpFreeze, podapi.OpCaptureSend, podapi.OpCaptureRecv, podapi.OpResume} {
			if r, err := p.phase(podapi.PhaseRequest{Op: op, Epoch: 1}); err != nil || strings.HasPrefix(r.Backing, "disk") {
				t.Fatalf("%s: %v", r.Backing, err)
			}
		}
		grow(2)
		for end := time.Now().Add(10 * time.Second); !strings.Contains(h.logOf(0), "is given up") && time.Now().Before(end); {
			time.Sleep(time.Millisecond)
		}
		grow(3)
		if _, err := p.phase(podapi.PhaseRequest{Op: podapi.OpWrite, Epoch: 1}); apierror.CodeOf(err) != apierror.NotNow {
			t.Errorf("write: %v", err)
		}
		h.checkpoint(2)
		grow(4)
		wantOK(t, h.waitAll(runLimit), 1)
	})
}

// TestFillsItsLimit: a rank fills four fifths of its group's limit and rewrites all of it again and again.
// No copy has room, and the second versions of its pages have none either.
func TestFillsItsLimit(t *testing.T) {
	tier.Cluster(t)
	inOneCluster(t, func(t *testing.T) { fillLimit(t) })
}

// TestSharedFillsItsLimit does that with shared memory, which no fork preserves.
func TestSharedFillsItsLimit(t *testing.T) {
	tier.Cluster(t)
	inOneCluster(t, func(t *testing.T) { fillLimit(t, "shared") })
}

func fillLimit(t *testing.T, how ...string) {
	t.Helper()
	group, gates := progtest.NewMemoryGroup(t, 600<<20), t.TempDir()
	h := newHarness(t, 1, 1, append([]string{compile(t, "churn"), gates, "480"}, how...)...)
	h.startAll()
	p := h.pods[0]
	group.Add(p.status.SupervisorPID, p.status.Ranks[0].PID)
	if err := os.WriteFile(filepath.Join(gates, "begin"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	p.waitOutput(0, "full")
	for e := job.Epoch(1); e <= 2; e++ {
		h.header.Attempt++
		if err := h.tryCheckpoint(e); err != nil { // as when the kernel kills the fork
			t.Fatalf("checkpoint %d: %v", e, err)
		}
	}
	h.recover(0)
	if err := os.WriteFile(filepath.Join(gates, "end"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	wantOK(t, h.waitAll(runLimit), 1)
}
