package pod

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/mpi"
	"github.com/lampause/lampause/lamd/pod/record"
	"github.com/lampause/lampause/test/formattest"
)

// A host that reboots resets its connections, and their ranks may abort between the leader's request and the freeze.
func TestAbortBeforeTheFreezeIsRolledBack(t *testing.T) {
	s, cfg := &supervisor{events: record.NewEvents(1), log: zerolog.Nop()}, mpi.Config{Log: zerolog.Nop()}
	cfg.Events, cfg.Pod.Spec, cfg.Pod.Placement.Ranks = mpiEvents{s}, job.Spec{Ranks: 1, Argv: []string{"a.out"}}, []job.Rank{0}
	var err error
	s.mpi, err = mpi.New(cfg)
	formattest.Must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	var serving sync.WaitGroup
	defer serving.Wait()
	defer cancel()
	serving.Go(func() { _ = s.mpi.Server.Run(ctx) })
	abort := func(code string) {
		_, err := s.mpi.RankEnd(0).WriteString("cmd=init pmi_version=1 pmi_subversion=1\ncmd=abort exitcode=" + code + "\n")
		formattest.Must(t, err)
	}
	s.mpi.Pause()
	epoch, err := s.mpi.Export()
	s.mpi.Resume()

	s.Renamed(podapi.Header{Incarnation: 2})
	abort("15")
	time.Sleep(100 * time.Millisecond) // a slow freeze
	s.mpi.Pause()
	formattest.Must(t, err, s.mpi.Import(epoch))
	s.mpi.Resume()
	abort("3")

	events, err := s.events.From(ctx, 1)
	formattest.Must(t, err)
	if e := events[0]; e.Incarnation != 2 || e.Exit == nil || e.Exit.Code != 3 {
		t.Errorf("the first event is %+v with %+v, want the abort after the rollback", e, e.Exit)
	}
}
