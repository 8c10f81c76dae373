package pmi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
)

// Phase is how far a rank is, as PMI sees it.
type Phase string

// The phases of a rank, in order.
const (
	Before    Phase = "before"    // has sent nothing: not (yet) an MPI program
	InMPI     Phase = "in-mpi"    // between init and finalize
	Finalized Phase = "finalized" // has sent finalize
	Aborted   Phase = "aborted"   // has sent abort
)

// RankState is what the server knows of one rank.
type RankState struct {
	Phase   Phase `json:"phase"`
	Arrived int   `json:"arrived"` // barriers entered; > State.Done means waiting
	Puts    int   `json:"puts"`    // since its last barrier
	EverPut bool  `json:"ever_put"`
	EverGot bool  `json:"ever_got"`
	App     int   `json:"app,omitempty"`   // number of its program, MPI_APPNUM
	Spawn   bool  `json:"spawn,omitempty"` // inside a multi-line spawn command
	Gone    bool  `json:"gone,omitempty"`  // the process has ended
	// Since is when the rank began to wait at its barrier, on the driver's clock. It is not part of a
	// checkpoint: the wait is timed afresh.
	Since time.Duration `json:"-"`
}

// State is the whole state of a pod's PMI server. It is a value: Step returns
// a new one and leaves its argument alone.
type State struct {
	Job     string                  `json:"job"` // kvsname
	Size    int                     `json:"size"`
	Mapping string                  `json:"mapping"`
	Ranks   map[job.Rank]*RankState `json:"ranks"`
	KVS     map[string]string       `json:"kvs"`     // union of the completed barriers
	Own     map[string]string       `json:"own"`     // puts since the last barrier, of this pod
	History []map[string]string     `json:"history"` // this pod's puts of each completed barrier; index = number - 1
	Done    int                     `json:"done"`    // completed barriers
	Met     int                     `json:"met"`     // the barrier with which the ranks knew each other's addresses; 0 before
	Posted  int                     `json:"-"`       // newest barrier handed to the others as an arrival
	Asked   int                     `json:"-"`       // newest barrier only asked for
	Stuck   int                     `json:"-"`       // probes in a row that found unread bytes
}

// NewState returns the state before any rank has sent a request.
func NewState(kvsname, mapping string, size int, local []job.Rank) State {
	s := State{
		Job: kvsname, Size: size, Mapping: mapping,
		Ranks: map[job.Rank]*RankState{}, KVS: map[string]string{}, Own: map[string]string{},
	}
	for _, r := range local {
		s.Ranks[r] = &RankState{Phase: Before}
	}
	return s
}

// clone copies s so that Step may change the copy. The key-value maps are copy-on-write, since most steps
// (every rank gets a key of every other) only read them.
func (s State) clone() State {
	ranks := make(map[job.Rank]*RankState, len(s.Ranks))
	for r, st := range s.Ranks {
		c := *st
		ranks[r] = &c
	}
	s.Ranks = ranks
	s.History = slices.Clip(s.History)
	return s
}

// barriers lists every barrier at which this pod has arrived, oldest first.
func (s State) barriers() []Barrier {
	out := make([]Barrier, 0, len(s.History)+1)
	for i, puts := range s.History {
		out = append(out, Barrier{Seq: i + 1, Puts: puts})
	}
	if s.full() {
		out = append(out, Barrier{Seq: s.Done + 1, Puts: maps.Clone(s.Own)})
	}
	return out
}

// waiting lists the ranks inside a barrier that is not complete, ascending.
func (s State) waiting() []job.Rank {
	var out []job.Rank
	for r, st := range s.Ranks {
		if st.Arrived > s.Done && !st.Gone {
			out = append(out, r)
		}
	}
	slices.Sort(out)
	return out
}

// full reports whether no local rank is missing at the barrier after Done. Ranks
// that finalized or ended are not waited for, but one must have arrived.
func (s State) full() bool {
	some := false
	for _, st := range s.Ranks {
		switch {
		case st.Arrived > s.Done:
			some = true
		case st.Gone || st.Phase == Finalized:
		default:
			return false
		}
	}
	return some
}

// meets reports whether the open barrier is the one at which the ranks exchange their addresses. Either each
// rank puts its own address there, or one rank per node does (MPICH 5, Intel MPI). Only the key tells the
// latter from an earlier barrier, at which that rank announces the node's shared memory. The only rank of a
// job has no address to exchange.
func (s State) meets() bool {
	w := s.waiting()
	if s.Met > 0 || len(w) == 0 {
		return false
	}
	for key := range s.Own {
		if strings.HasPrefix(key, "-allgather-") || strings.HasPrefix(key, "bc-") {
			return true
		}
	}
	return s.Size == 1 || !slices.ContainsFunc(w, func(r job.Rank) bool { return s.Ranks[r].Puts == 0 })
}

// needsOtherPods reports whether the ranks cannot be past MPI_Init for lack of the other pods: no barrier is
// complete yet, or one is open.
func (s State) needsOtherPods() bool {
	return len(s.Ranks) < s.Size && (s.Done == 0 || len(s.waiting()) > 0)
}

// finalizing reports whether the open barrier looks like the one of MPI_Finalize
// to every rank that waits at it (package comment, rule 1).
func (s State) finalizing() bool {
	w := s.waiting()
	for _, r := range w {
		st := s.Ranks[r]
		if !st.EverPut && !st.EverGot || st.Puts > 0 || s.Done == 0 {
			return false
		}
		if s.Size > 1 && !st.EverGot {
			return false
		}
	}
	return len(w) > 0
}

// blob is the exported form: the state, and per rank the bytes in flight.
type blob struct {
	Version int                   `json:"version"`
	State   State                 `json:"state"`
	Pipes   map[job.Rank]inFlight `json:"pipes"`
}

// inFlight are the unread bytes of one rank's socketpair.
type inFlight struct {
	FromRank []byte `json:"from_rank,omitempty"` // sent by the rank, not yet taken as a line
	ToRank   []byte `json:"to_rank,omitempty"`   // written by the server, not yet read by the rank
}

// blobVersion has been 2 since State gained Met. In version 1, ranks met at the second barrier, or at the
// first in a job of one rank.
const blobVersion = 2

// blobWithoutKeys is the version of a state whose KVS is left out; see Config.Recall.
const blobWithoutKeys = 3

// maxBlob bounds an imported blob, in bytes.
const maxBlob = 64 << 20

func decodeBlob(b []byte) (blob, error) {
	var x blob
	if len(b) > maxBlob {
		return x, fmt.Errorf("pmi: state of %d bytes is too large", len(b))
	}
	if err := statefile.Format(blobWithoutKeys).Check("pmi: state", b); err != nil {
		return x, err
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields() // of a newer release: ranks would go on without them
	if err := d.Decode(&x); err != nil {
		return x, fmt.Errorf("pmi: decode state: %w", err)
	}
	switch met := min(x.State.Size, 2); {
	case x.Version == 1 && x.State.Done >= met:
		x.State.Met = met
	case x.Version < 1:
		return x, fmt.Errorf("pmi: state has version %d, want 1 to %d", x.Version, blobWithoutKeys)
	}
	if x.State.KVS == nil || x.State.Ranks == nil {
		return x, fmt.Errorf("pmi: decode state: fields are missing")
	}
	if x.State.Own == nil {
		x.State.Own = map[string]string{}
	}
	if len(x.State.History) != x.State.Done {
		return x, fmt.Errorf("pmi: decode state: %d barriers, %d of them known", x.State.Done, len(x.State.History))
	}
	for r, st := range x.State.Ranks {
		if st == nil {
			return x, fmt.Errorf("pmi: decode state: rank %d is empty", r)
		}
	}
	return x, nil
}
