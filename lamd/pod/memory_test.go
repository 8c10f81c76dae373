package pod

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// TestGrowsBeforeWrite: a rank in a control group grows to three quarters of the limit while a copy of it
// waits to be written. The kernel once killed it.
func TestGrowsBeforeWrite(t *testing.T) {
	tier.Cluster(t)
	inOneCluster(t, func(t *testing.T) {
		group, gates := progtest.NewMemoryGroup(t, 840<<20), t.TempDir()
		h := newHarness(t, 1, 1, compile(t, "grow"), gates, "200", "200", "240", "0")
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
			if r, err := p.phase(podapi.PhaseRequest{Op: op, Epoch: 1}); err != nil || r.Held {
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

// TestFillsItsLimit: a rank fills half or most of its group's limit and rewrites all of it again and again.
// Only a part of it has room in the buffer.
func TestFillsItsLimit(t *testing.T) {
	tier.Cluster(t)
	inOneCluster(t, func(t *testing.T) { fillLimit(t, "680") })
}

func TestFillsHalfItsLimit(t *testing.T) {
	tier.Cluster(t)
	inOneCluster(t, func(t *testing.T) { fillLimit(t, "400") })
}

// TestSharedFillsItsLimit does that with shared memory.
func TestSharedFillsItsLimit(t *testing.T) {
	tier.Cluster(t)
	inOneCluster(t, func(t *testing.T) { fillLimit(t, "680", "shared") })
}

func fillLimit(t *testing.T, args ...string) {
	t.Helper()
	group, gates := progtest.NewMemoryGroup(t, 800<<20), t.TempDir()
	h := newHarness(t, 1, 1, append([]string{compile(t, "churn"), gates}, args...)...)
	if bin := os.Getenv("LAM_BIN"); bin != "" { // the race detector would take a quarter of what the rank leaves
		h.starter.Exe = filepath.Join(bin, "lamd")
	}
	h.startAll()
	p := h.pods[0]
	group.Add(p.status.SupervisorPID, p.status.Ranks[0].PID)
	if err := os.WriteFile(filepath.Join(gates, "begin"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	p.waitOutput(0, "full")
	for e := job.Epoch(1); e <= 2; e++ {
		h.header.Attempt++
		if err := h.tryCheckpoint(e); err != nil {
			t.Fatalf("checkpoint %d: %v", e, err)
		}
	}
	h.recover(0)
	if err := os.WriteFile(filepath.Join(gates, "end"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	wantOK(t, h.waitAll(runLimit), 1)
}
