package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/test/tier"
)

func TestPodStarts(t *testing.T) {
	m, s := testPods(t)
	var up []*localPod
	m.onUp = func(p *localPod) { up = append(up, p) }
	f := startOne(t, m, s, specOf(7, 1))
	if len(f.links) != 1 {
		t.Errorf("links %v", f.links)
	}
	p, ok := m.get(podOf(7))
	if !ok || len(up) != 1 || up[0] != p {
		t.Fatalf("known %v, told of %v", p, up)
	}
	if err := m.start(lamdtest.Context(t), specOf(7, 1)); err != nil || len(s.pods()) != 1 {
		t.Errorf("started again: %v, %d supervisors", err, len(s.pods()))
	}
}

func TestPodOfOlderIncarnationIsReplaced(t *testing.T) {
	m, s := testPods(t)
	old := startOne(t, m, s, specOf(7, 1))
	now := startOne(t, m, s, specOf(7, 2))
	if old == now || old.alive() || !now.alive() {
		t.Fatalf("old alive %v, new alive %v", old.alive(), now.alive())
	}
	if p, _ := m.get(podOf(7)); p.spec.Incarnation != 2 {
		t.Errorf("incarnation %d", p.spec.Incarnation)
	}
}

// A leader repeats a start whose answer it did not get, and a new leader does
// so while the first is still under way.
func TestPodStartedTwiceAtATimeIsOne(t *testing.T) {
	m, s := testPods(t)
	ctx := lamdtest.Context(t)
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			if err := m.start(ctx, specOf(7, 1)); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if n := len(s.pods()); n != 1 {
		t.Errorf("%d supervisors", n)
	}
}

// The answer to kill is a positive fence: it must not come while a pod that
// it names is being built.
func TestKillWaitsForAPodBeingBuilt(t *testing.T) {
	m, s := testPods(t)
	building, goOn := make(chan struct{}), make(chan struct{})
	s.hold = func(context.Context) {
		close(building)
		<-goOn
	}
	ctx := lamdtest.Context(t)
	var both sync.WaitGroup
	both.Go(func() {
		if err := m.start(ctx, specOf(7, 1)); err != nil {
			t.Error(err)
		}
	})
	<-building
	killed := make(chan error, 1)
	both.Go(func() { killed <- m.kill(ctx, podOf(7), everyPod) })
	lamdtest.Eventually(t, "kill waits", func() bool { return m.busy.Users(podOf(7)) == 2 })
	close(goOn)
	both.Wait()
	if err := <-killed; err != nil {
		t.Fatal(err)
	}
	if all := s.pods(); len(all) != 1 || all[0].alive() {
		t.Errorf("a pod lives after its kill was answered")
	}
}

func TestKillNamesAPod(t *testing.T) {
	m, s := testPods(t)
	f := startOne(t, m, s, specOf(7, 3))
	if err := m.kill(lamdtest.Context(t), podOf(7), func(p *localPod) bool { return p.spec.Incarnation <= 2 }); err != nil {
		t.Fatal(err)
	}
	if !f.alive() {
		t.Fatal("a newer pod was ended")
	}
	if err := m.kill(lamdtest.Context(t), podOf(7), everyPod); err != nil {
		t.Fatal(err)
	}
	_, known := m.get(podOf(7))
	if _, err := os.Stat(m.podDir(podOf(7))); f.alive() || known || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("alive %v, known %v, directory: %v", f.alive(), known, err)
	}
	if err := m.kill(lamdtest.Context(t), podOf(7), everyPod); err != nil {
		t.Errorf("killed again: %v", err)
	}
}

// A node that learnt of its own death shot the supervisor that it had just begun to end, and the
// report of an overrun was lost.
func TestSupervisorIsAskedAlthoughTheDaemonEnds(t *testing.T) {
	m, s := testPods(t)
	f := startOne(t, m, s, specOf(7, 1))
	p, _ := m.get(podOf(7))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := m.end(ctx, p)
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil || f.kills != 1 {
		t.Errorf("asked %d times: %v", f.kills, err)
	}
}

func TestStalePodWaitsForItsFileServer(t *testing.T) {
	m, s := testPods(t)
	f := startOne(t, m, s, specOf(7, 1))
	f.unsettled.Store(3)
	p, _ := m.get(podOf(7))
	(&agent{pods: m, log: m.log}).endStale(lamdtest.Context(t), p)
	if left := f.unsettled.Load(); left != -1 || f.alive() {
		t.Errorf("%d refusals left, alive %v", left, f.alive())
	}
}

func TestKillOfASupervisorThatDoesNotAnswer(t *testing.T) {
	tier.Cluster(t)
	m, s := testPods(t)
	f := startOne(t, m, s, specOf(7, 1))
	f.mu.Lock()
	f.deaf = true
	f.mu.Unlock()
	if err := m.kill(lamdtest.Context(t), podOf(7), everyPod); err != nil {
		t.Fatal(err)
	}
	if f.alive() {
		t.Error("the pod lives")
	}
}

func TestPodWithoutLinkIsEnded(t *testing.T) {
	m, s := testPods(t)
	s.hook = func(f *fakePod) { f.noLink = errors.New("no such device") }
	if err := m.start(lamdtest.Context(t), specOf(7, 1)); err == nil {
		t.Fatal("started")
	}
	if s.pods()[0].alive() {
		t.Error("it was left running")
	}
}

func TestFailedStartIsToldToALaterTry(t *testing.T) {
	m, s := testPods(t)
	cause := errors.New("no such device")
	s.hook = func(f *fakePod) { f.noLink = cause }
	timedOut, cancel := context.WithCancel(t.Context())
	cancel()
	for _, ctx := range []context.Context{timedOut, timedOut, lamdtest.Context(t)} {
		if err := m.start(ctx, specOf(7, 1)); !strings.Contains(fmt.Sprint(err), cause.Error()) || len(s.pods()) != 1 {
			t.Fatalf("%v, after %d starts", err, len(s.pods()))
		}
	}
	if err := m.start(lamdtest.Context(t), specOf(7, 1)); err == nil || len(s.pods()) != 2 {
		t.Errorf("once the failure is known: %v, after %d starts", err, len(s.pods()))
	}
}

func TestReap(t *testing.T) {
	m, s := testPods(t)
	f := startOne(t, m, s, specOf(7, 1))
	p, _ := m.get(podOf(7))
	if m.reap(lamdtest.Context(t), p) {
		t.Fatal("a living pod was taken for gone")
	}
	f.die()
	if !m.reap(lamdtest.Context(t), p) {
		t.Fatal("a dead pod was not seen")
	}
	if len(m.list()) != 0 {
		t.Error("roll calls still name a pod that is gone")
	}
	if _, err := os.Stat(filepath.Join(m.podDir(podOf(7)), specFile)); err != nil {
		t.Errorf("the log of a dead pod went with it: %v", err)
	}
}

// A number may have been given to another process meanwhile.
func TestProcessIsToldFromItsSuccessor(t *testing.T) {
	me, ok := processOf(os.Getpid())
	if !ok || !me.alive() {
		t.Fatalf("own process: %+v, %v", me, ok)
	}
	former := process{pid: me.pid, start: 1}
	if former.alive() {
		t.Error("another process was taken for it")
	}
	former.kill() // must not end this test
	for _, pid := range []int{-1, 0, 1} {
		if _, ok := processOf(pid); ok {
			t.Errorf("pid %d is never a pod's", pid)
		}
	}
}

// TestPodStartsWithoutFiles: what an earlier pod of the job had in its temporary
// directory is not there for the next one, which has its files from an image; and
// nothing of it stays when the pod ends.
func TestPodStartsWithoutFiles(t *testing.T) {
	m, s := testPods(t)
	spec := specOf(7, 1)
	spec.TmpDir = t.TempDir()
	if err := os.WriteFile(filepath.Join(spec.TmpDir, "old"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	startOne(t, m, s, spec)
	if left, err := os.ReadDir(spec.TmpDir); err != nil || len(left) > 0 {
		t.Errorf("the new pod finds %v, %v", left, err)
	}
	if err := m.kill(lamdtest.Context(t), podOf(7), func(*localPod) bool { return true }); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(spec.TmpDir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the directory of an ended pod: %v", err)
	}
}
