package node

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// A supervisor that answers every renewal late is busy, not deaf, and its progress arrives.
func TestLateAnswerToARenewal(t *testing.T) {
	m, s := testPods(t)
	f := startOne(t, m, s, specOf(7, 1))
	answer := make(chan struct{})
	f.onLease = func(w http.ResponseWriter, _ *http.Request) {
		<-answer
		nodeapi.WriteJSON(w, []meter.Reading{{Stage: meter.Work, Done: 3, Total: 3}})
	}
	p, _ := m.get(podOf(7))
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := p.renewWithin(ctx, podapi.Lease{}); !errors.Is(err, context.DeadlineExceeded) || p.deaf.Load() != 1 {
		t.Errorf("%v, deaf for %d", err, p.deaf.Load())
	}
	close(answer)
	lamdtest.Eventually(t, "the late answer", func() bool { return p.deaf.Load() == 0 && len(readingsOf(nil, []*localPod{p})) == 1 })
}

func TestLongAnswerToARenewalIsNoSilence(t *testing.T) {
	m, s := testPods(t)
	s.hook = func(f *fakePod) {
		f.onLease = func(w http.ResponseWriter, _ *http.Request) {
			nodeapi.WriteJSON(w, []meter.Reading{{Stage: meter.Work, Awaited: strings.Repeat("x", readingsMax)}})
		}
	}
	startOne(t, m, s, specOf(7, 1))
	if err := m.list()[0].renew(lamdtest.Context(t), podapi.Lease{}); err != nil {
		t.Error(err)
	}
}
