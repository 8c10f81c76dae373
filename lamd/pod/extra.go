package pod

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/stdio"
)

// extra is what an epoch holds besides processes, memory and connections: the positions of the
// ranks' output and input, their PMI state, and which ranks had ended. The image stores it as one
// opaque field.
type extra struct {
	Version int             `json:"version"`
	Epoch   job.Epoch       `json:"epoch"`
	PMI     json.RawMessage `json:"pmi"`
	stdio.State
	Exits []job.Exit            `json:"exits,omitempty"`
	PIDs  map[job.Rank]int      `json:"pids"`           // in the pod
	CPUs  map[job.Rank]cpus.Set `json:"cpus,omitempty"` // that each rank could run on; nil in older images

	TakesPart bool `json:"takes_part,omitempty"` // some programs want to be notified of a recovery

	Services []uint16 `json:"services,omitempty"` // hostnet.Network.Services

	Files    undo.Footprint `json:"files,omitzero"`
	Findings []job.Note     `json:"findings,omitempty"` // of listFindings
	Awaited  []string       `json:"awaited,omitempty"`  // of a pod that leaves: files whose locks another program gets when it ends
}

const extraVersion = 1

func (x *extra) encode() ([]byte, error) {
	b, err := json.Marshal(x)
	if err != nil {
		return nil, fmt.Errorf("encode state of the pod: %w", err)
	}
	return b, nil
}

// decodeExtra decodes what encode wrote.
func decodeExtra(b []byte) (*extra, error) {
	if err := statefile.Format(extraVersion).Check("state of the pod", b); err != nil {
		return nil, fmt.Errorf("%w: %w", image.ErrVersion, err)
	}
	var x extra
	if err := image.Decode("state of the pod", b, &x); err != nil {
		return nil, err
	}
	if x.Version != extraVersion {
		return nil, fmt.Errorf("decode state of the pod: version %d, want %d", x.Version, extraVersion)
	}
	return &x, nil
}

// checkExtra refuses what decodeExtra would.
func checkExtra(b []byte) error {
	_, err := decodeExtra(b)
	return err
}

// capture takes the extra of an epoch. Precondition: the ranks are frozen, PMI
// and stdin are paused.
func (s *supervisor) capture(e job.Epoch) (*extra, error) {
	x := &extra{Version: extraVersion, Epoch: e, PIDs: map[job.Rank]int{}, CPUs: s.procs.Homes(), TakesPart: s.callbacks.Known()}
	x.Services = s.net.Services()
	var err error
	if x.State, err = s.stdio.State(); err != nil {
		return nil, err
	}
	for _, r := range s.procs.Ranks() {
		x.PIDs[r.Rank] = r.Inner
	}
	if x.PMI, err = s.mpi.Export(); err != nil {
		return nil, err
	}
	x.Exits = s.procs.Exits() // as the freeze saw them: every rank is either here or among the processes
	for _, e := range x.Exits {
		if e.Status() != 0 { // a recovery follows, and must not return to this epoch
			return nil, fmt.Errorf("rank %d has ended with status %d: %w", e.Rank, e.Status(), podapi.ErrRetry)
		}
	}
	return x, nil
}

// putBack sets output, input, PMI and exits to their state at an epoch, for the recovery of q.
// rebuilt means that this supervisor has not seen that epoch, so the history of the streams comes
// from x. Precondition: as for capture.
func (s *supervisor) putBack(x *extra, q podapi.PhaseRequest, rebuilt bool) error {
	exits := map[job.Rank]job.Exit{}
	for _, e := range x.Exits {
		exits[e.Rank] = e
	}
	put := s.stdio.PutBack
	if q.Live {
		put = s.stdio.GoOn
	}
	if err := put(x.State, q.Incarnation, rebuilt, slices.Collect(maps.Keys(exits))); err != nil {
		return err
	}
	if err := s.mpi.Import(x.PMI); err != nil {
		return err
	}
	s.shield.Again()
	s.net.AddServices(x.Services)
	for r := range exits {
		s.mpi.Gone(r) // it may not have used PMI before the epoch
	}
	if err := s.exits.Reset(exits); err != nil {
		s.log.Error().Err(err).Msg("exits are recorded in memory only")
	}
	return nil
}
