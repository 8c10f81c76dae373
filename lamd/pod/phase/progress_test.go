package phase

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/test/faketime"
)

func TestOpLastsWhileItMakesProgress(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p, w := newTestPhases(t, false)
		w.block = podapi.OpFreeze
		q := request(podapi.OpFreeze, 1, 1)
		q.DeadlineMS = 6000
		ended := make(chan error, 1)
		go func() {
			_, err := p.Handle(t.Context(), q)
			ended <- err
		}()
		for range 60 {
			progress.Made()
			time.Sleep(time.Second)
		}
		defer progress.Await(func() string { return "process 7" })()
		if time.Sleep(3 * time.Second); len(ended) > 0 || p.Awaited() != "process 7" {
			t.Fatalf("%d ended, waiting for %q", len(ended), p.Awaited())
		}
		if err := <-ended; err == nil || !strings.Contains(err.Error(), "no progress for 6s, waiting for process 7") {
			t.Error(err)
		}
	})
}

func TestFailureBetweenTwoTries(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p, w := newTestPhases(t, false)
		w.block = podapi.OpFreeze
		q := request(podapi.OpFreeze, 1, 1)
		short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, lost := p.Handle(short, q)
		wantSaid(t, w, "freeze 1")
		if _, err := p.Handle(t.Context(), q); lost == nil || !errors.Is(err, lost) {
			t.Errorf("the second try got %v, want %v", err, lost)
		}
		wantSaid(t, w, "")
	})
}

func TestFrozenPodWaitsWhileOthersWork(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p, w := newTestPhases(t, false)
		go func() { _ = p.Watch(t.Context()) }()
		wantCode(t, p, carried, request(podapi.OpFreeze, 1, 1))
		renew := func(count uint64) {
			time.Sleep(200 * time.Millisecond)
			p.Heard(count)
		}
		for i := range uint64(100) {
			renew(i + 1)
		}
		wantSaid(t, w, "freeze 1")
		for range 6 { // leases alone do not keep it frozen
			renew(100)
		}
		synctest.Wait()
		wantSaid(t, w, "give up 1")
	})
}
