package pod

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/files"
	"github.com/lampause/lampause/lamd/pod/record"
)

// listFindings names what may have changed the result while the ranks ran. The leader gets that with the exits of the ranks or with
// a recovery, and images keep it until then.
func (s *supervisor) listFindings(ctx context.Context) []job.Note {
	notes := append(undo.ListFindings(ctx, s.procs.Files), s.net.Findings()...)
	if x := s.kept.Load(); x != nil {
		notes = append(notes, slices.DeleteFunc(slices.Clone(x.Findings), func(n job.Note) bool { return slices.Contains(notes, n) })...)
	}
	return notes
}

// startAgain is the release of a job that had no checkpoint: its ranks start from the beginning.
func (s *supervisor) startAgain(ctx context.Context) error {
	if err := s.files.GoOn(files.ByRecovery); err != nil {
		return err
	}
	if s.spec.EmptyInput && s.stdio.TakesInput() { // mpirun may be gone
		if _, err := s.stdio.Take(ctx, 0, strings.NewReader(""), true); err != nil {
			return err
		}
	}
	s.mpi.Resume() // see Renamed
	return s.procs.StartRanks(ctx, s.tellStarted)
}

// inputMax is how long ranks that have started again run without the input that they had before.
const inputMax = time.Minute

// watchInput tells the leader if that input does not come again: the ranks would wait for ever.
func (s *supervisor) watchInput(ctx context.Context) error {
	for waited := time.Duration(0); s.spec.NeedsInput && s.stdio.TakesInput() && s.stdio.InputOffset() == 0; {
		if waited >= inputMax {
			s.events.Add(podapi.Event{Kind: record.NoInput, Text: "it had to start again after a loss, and the mpirun that had its standard input is gone; run it again"})
			break
		}
		if !wait.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
		if len(s.procs.Running()) > 0 && s.held() == nil {
			waited += time.Second
		}
	}
	return nil
}
