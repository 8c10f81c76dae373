package pod

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/lamd/pod/lease"
	"github.com/lampause/lampause/lamd/pod/record"
	"github.com/lampause/lampause/test/tier"
)

// renew gives a pod a lease from now on.
func (p *testPod) renew(ttl time.Duration) {
	p.h.t.Helper()
	l := podapi.Lease{Header: p.h.header, TTLMS: ttl.Milliseconds(), SentNS: int64(lease.Now())}
	if err := p.call(p.h.t.Context(), http.MethodPost, podapi.PathLease, l, nil); err != nil {
		p.h.t.Fatal(err)
	}
}

// leased starts a pod whose rank ends with 9 at SIGUSR1, if it runs. Its first renewal
// says how long its lease is.
func leased(t *testing.T) (p *testPod, rank int) {
	h := newHarness(t, 1, 1, "/bin/sh", "-c", "trap 'exit 9' USR1; while :; do :; done")
	h.lease = time.Hour.Milliseconds()
	h.startAll()
	rank = h.pods[0].status.Ranks[0].PID
	waitHandler(t, rank, unix.SIGUSR1)
	return h.pods[0], rank
}

// wantRunning ends the rank of leased.
func (p *testPod) wantRunning(rank int) {
	p.h.t.Helper()
	send(p.h.t, rank, unix.SIGUSR1)
	if x := p.wait(runLimit)[0]; x.Code != 9 {
		p.h.t.Errorf("the rank ended with %+v", x)
	}
}

func send(t *testing.T, pid int, sig unix.Signal) {
	t.Helper()
	if err := unix.Kill(pid, sig); err != nil {
		t.Fatal(err)
	}
}

// A lease runs out and is renewed while the ranks are frozen for a checkpoint. The tracer
// meets the SIGSTOP and passes it on at its end, which is after the SIGCONT.
func TestLeaseRunsOutInACheckpoint(t *testing.T) {
	tier.Cluster(t)
	t.Parallel() // it waits most of the time
	inOneCluster(t, func(t *testing.T) {
		p, rank := leased(t)
		do := func(op podapi.Op) {
			t.Helper()
			if _, err := p.phase(podapi.PhaseRequest{Op: op, Epoch: 1}); err != nil {
				t.Fatal(err)
			}
		}
		p.renew(4 * time.Second)
		p.h.header.Attempt++
		do(podapi.OpFreeze)
		p.wantEvent(record.LeaseFrozen)
		do(podapi.OpCaptureSend)
		do(podapi.OpCaptureRecv)
		p.renew(time.Hour)
		p.wantEvent(record.LeaseThawed)
		do(podapi.OpResume)
		p.wantRunning(rank)
	})
}

// Ranks stand still at the end of their lease when supervisor or pod-init do, and go on after
// a renewal.
func TestLeaseOutlastsAStop(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	inOneCluster(t, func(t *testing.T) {
		for _, ofInit := range []bool{false, true} {
			p, rank := leased(t)
			stopped := p.status.SupervisorPID
			if ofInit {
				stopped = parentOf(t, rank)
			}
			p.renew(4 * time.Second)
			send(t, stopped, unix.SIGSTOP)
			t.Cleanup(func() { _ = unix.Kill(stopped, unix.SIGCONT) }) // it may have ended
			waitState(t, rank, "Tt")
			send(t, stopped, unix.SIGCONT)
			p.renew(time.Hour)
			p.wantRunning(rank)
			p.kill()
		}
	})
}

func parentOf(t *testing.T, pid int) int {
	t.Helper()
	st, err := procfs.ReadStatus(pid)
	if err != nil {
		t.Fatal(err)
	}
	return st.PPid
}

// A pod that was cut off in a recovery may have been replaced by the time its rollback or restore reaches
// the files. It used to cut off what its successor had written.
func TestNoFileGoesBackWithoutALease(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	inOneCluster(t, func(t *testing.T) {
		log := filepath.Join(t.TempDir(), "log")
		h := newHarness(t, 1, 1, "/bin/sh", "-c", "exec 7>>"+log+"; trap 'exit 9' USR1; while :; do :; done")
		h.lease = time.Hour.Milliseconds()
		h.startAll()
		waitHandler(t, h.pods[0].status.Ranks[0].PID, unix.SIGUSR1)
		h.pods[0].renew(8 * time.Second)
		h.checkpoint(1)
		const later = "of the successor"
		if err := os.WriteFile(log, []byte(later), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, op := range []podapi.Op{podapi.OpRollback, podapi.OpRestore} {
			var lost []job.PodIndex
			if op == podapi.OpRestore {
				h.lose(0)
				lost = append(lost, 0)
			}
			h.load(0, lost...)
			p := h.pods[0]
			if op == podapi.OpRestore {
				p.renew(time.Second)
			}
			p.wantEvent(record.LeaseFrozen)
			time.Sleep(nodeapi.LeaseMargin) // now a leader may count on it
			_, err := p.phase(podapi.PhaseRequest{Op: op, Epoch: h.epoch, Lost: lost, Book: h.book})
			if got, _ := os.ReadFile(log); string(got) != later || err == nil || !strings.Contains(err.Error(), "lease") {
				t.Fatalf("%s: the file has %q; %v", op, got, err)
			}
		}
	})
}

// pod-init is killed while the ranks are frozen, and no op follows. The kernel lets pod-init end only after the
// supervisor has detached from the ranks, so the supervisor must not wait for that end until its lease has expired.
func TestInitDiesWhileFrozen(t *testing.T) {
	inOneCluster(t, func(t *testing.T) {
		h := newHarness(t, 1, 1, "/bin/sh", "-c", "trap 'exit 9' USR1; while :; do :; done")
		h.lease = time.Hour.Milliseconds()
		h.spec.Files, h.spec.FilesDirs, h.spec.FilesKey = string(job.FilesUndo), []string{t.TempDir()}, "key"
		h.startAll()
		p, rank := h.pods[0], h.pods[0].status.Ranks[0].PID
		waitHandler(t, rank, unix.SIGUSR1)
		p.renew(6 * time.Second)
		h.header.Attempt++
		if _, err := p.phase(podapi.PhaseRequest{Op: podapi.OpFreeze, Epoch: 1}); err != nil {
			t.Fatal(err)
		}
		send(t, p.status.InitPID, unix.SIGKILL)
		for deadline := time.Now().Add(runLimit); runs(p.status.SupervisorPID); time.Sleep(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("the supervisor still runs")
			}
		}
		if _, err := os.Lstat(filepath.Join(p.dir, podapi.Settled)); err != nil || runs(rank) {
			t.Errorf("the rank runs: %v; the pod is not settled: %v", runs(rank), err)
		}
	})
}
