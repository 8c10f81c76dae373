package images

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/keylock"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

const (
	askMax    = nodeapi.ShortMax // for all nodes together to say what they hold
	askAtOnce = 64               // requests that carry a record or an image
)

// Stores gives access to the image stores of all nodes together.
type Stores struct {
	Nodes func() []job.NodeID // the living nodes
	Peers Peers
	Log   zerolog.Logger

	// Used only by what the leader alone does: Save and Beat.
	Self  job.NodeID
	State func() *scheduler.State
	Apply func(context.Context, scheduler.Command) error
	Term  func() (uint64, bool)
	News  func(after uint64) <-chan struct{} // closed once the state is newer than that index; nil: Beat polls
	// KeepSuperseded says that the older epoch of a shared directory stays when room is short. A batch job cannot
	// resume from the newer one before it has stored its own records.
	KeepSuperseded bool

	busy  keylock.Locks[job.ID]
	beats beats
}

// Collect makes a job's record out of what the stores hold: the newest committed
// epoch (or the one asked for) of which every pod's image is somewhere.
//
// Expected errors: apierror.NoSuch, naming what is missing.
func (s *Stores) Collect(ctx context.Context, id job.ID, want job.Epoch) (scheduler.Job, error) {
	return assemble(s.withRecords(ctx, id, s.ask(ctx, id)), id, want)
}

// Printed returns how much the ranks of a job had printed at an epoch; nothing when
// no store can tell.
func (s *Stores) Printed(ctx context.Context, id job.ID, e scheduler.Epoch) control.Cursor {
	return printed(s.ask(ctx, id), e)
}

func printed(held map[job.NodeID][]nodeapi.HeldEpoch, e scheduler.Epoch) control.Cursor {
	return offsets(held, e, func(n image.StdioCount) int64 { return n.Bytes })
}

// offsets returns an offset for each output stream in the images of an epoch.
func offsets(held map[job.NodeID][]nodeapi.HeldEpoch, e scheduler.Epoch, of func(image.StdioCount) int64) control.Cursor {
	out := control.Cursor{}
	for _, hs := range held {
		for _, h := range hs {
			if h.Commit.Epoch != e.Epoch || h.Commit.SetDigest != e.SetDigest {
				continue
			}
			for _, n := range h.Stdio {
				if n.FD > 0 {
					out[control.Stream{Rank: n.Rank, FD: n.FD}] = of(n)
				}
			}
		}
	}
	return out
}

// ask asks all nodes what they hold of a job, without the job records. Those that do not answer
// are missing in the result. All are asked at once: else those that hang or are slow would use up
// the time of the others.
func (s *Stores) ask(ctx context.Context, id job.ID) map[job.NodeID][]nodeapi.HeldEpoch {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	nodes := s.Nodes()
	answers := make([][]nodeapi.HeldEpoch, len(nodes))
	nodeapi.AtMost(len(nodes), len(nodes), func(i int) {
		err := s.Peers.Call(ctx, nodes[i], http.MethodGet, "/v1/node/images/"+id.String()+"?brief", nil, &answers[i])
		if err != nil {
			answers[i] = nil
			s.Log.Warn().Err(err).Str("node", string(nodes[i])).Msg("images of node not known")
		}
	})
	held := map[job.NodeID][]nodeapi.HeldEpoch{}
	for i, n := range nodes {
		if answers[i] != nil {
			held[n] = answers[i]
		}
	}
	return held
}

// withRecords adds to what ask returned the parts of the commits that it left out. They grow with the job
// and are mostly the same on all nodes, so only a node with one that is not known yet is asked again.
func (s *Stores) withRecords(ctx context.Context, id job.ID, held map[job.NodeID][]nodeapi.HeldEpoch) map[job.NodeID][]nodeapi.HeldEpoch {
	known := map[string]*image.Commit{}
	for n, hs := range held {
		if !slices.ContainsFunc(hs, func(h nodeapi.HeldEpoch) bool { return known[h.RecordSum] == nil }) {
			for i := range hs {
				c := known[hs[i].RecordSum]
				hs[i].Commit.Pods, hs[i].Commit.Record = c.Pods, c.Record
			}
			continue
		}
		var full []nodeapi.HeldEpoch
		call, cancel := context.WithTimeout(ctx, claimMax)
		err := s.Peers.Call(call, n, http.MethodGet, "/v1/node/images/"+id.String(), nil, &full)
		cancel()
		if err != nil {
			delete(held, n)
			s.Log.Warn().Err(err).Str("node", string(n)).Msg("images of node not known")
			continue
		}
		held[n] = full
		for i := range full {
			known[sumOf(&full[i].Commit)] = &full[i].Commit
		}
	}
	return held
}

// assemble is the pure part of Collect.
//
// Expected errors: apierror.NoSuch, naming what is missing.
func assemble(held map[job.NodeID][]nodeapi.HeldEpoch, id job.ID, want job.Epoch) (scheduler.Job, error) {
	var commits []image.Commit
	why := fmt.Sprintf("no committed image of job %d on any living node", id)
	for _, hs := range held {
		for _, h := range hs {
			switch {
			case want != 0 && h.Commit.Epoch != want:
			case h.Commit.Brief:
				why = fmt.Sprintf("job %d: the nodes with the images of its first ranks are missing", id)
			default:
				commits = append(commits, h.Commit)
			}
		}
	}
	// Sort the newest first. Stores may hold two versions of one epoch, if clusters that knew
	// nothing of each other used the same number.
	slices.SortFunc(commits, func(x, y image.Commit) int {
		return cmp.Or(cmp.Compare(y.Epoch, x.Epoch), cmp.Compare(y.RaftIndex, x.RaftIndex), cmp.Compare(x.SetDigest, y.SetDigest))
	})
	for i, c := range commits {
		if i > 0 && c.Epoch == commits[i-1].Epoch && c.SetDigest == commits[i-1].SetDigest {
			continue
		}
		j, err := record(c, held)
		if err == nil {
			return j, nil
		}
		if i == 0 {
			why = err.Error()
		}
	}
	return scheduler.Job{}, apierror.New(apierror.NoSuch, "%s", why)
}

// record reads the job record of a commit and fills in who holds its images.
func record(c image.Commit, held map[job.NodeID][]nodeapi.HeldEpoch) (scheduler.Job, error) {
	var j scheduler.Job
	if err := json.Unmarshal(c.Record, &j); err != nil {
		return j, fmt.Errorf("job %d epoch %d: record: %w", c.Job, c.Epoch, err)
	}
	e := j.Find(c.Epoch)
	if e == nil || j.ID != c.Job {
		return j, fmt.Errorf("job %d epoch %d: record is of another job or epoch", c.Job, c.Epoch)
	}
	if err := ownedBy(&j.Spec, c, held); err != nil {
		return j, err
	}
	epoch, err := heldImages(*e, c, held)
	if err != nil {
		return j, err
	}
	epochs := []scheduler.Epoch{epoch}
	// The previous epoch is a fallback in case images turn out to be damaged.
	for i := len(j.Epochs) - 1; i >= 0 && len(epochs) == 1; i-- {
		if oc, ok := commitOf(j.Epochs[i], held); ok && oc.Epoch < c.Epoch {
			if whole := wholeEpoch(oc, len(epoch.Images), held); whole != nil {
				epochs = []scheduler.Epoch{*whole, epoch}
			}
		}
	}
	if before := storedBefore(&j, &epoch, held); len(epochs) == 1 && before != nil {
		epochs = []scheduler.Epoch{*before, epoch}
	}
	j.Epochs = epochs
	j.Life, j.Shared = lastLife(&j, held)
	// Numbers that were assigned after that commit are not reused.
	for _, hs := range held {
		for _, h := range hs {
			j.LastEpoch = max(j.LastEpoch, h.Last)
		}
	}
	return j, nil
}

// lastLife returns what the records of a job's newest incarnation say of its life, and of its
// shared directory. Records written before the job had a shared directory do not name it.
func lastLife(j *scheduler.Job, held map[job.NodeID][]nodeapi.HeldEpoch) (string, *scheduler.Shared) {
	var last scheduler.Job
	var index uint64
	read := map[string]scheduler.Job{} // most nodes have the same records
	for _, hs := range held {
		for _, h := range hs {
			if h.Commit.Brief {
				continue
			}
			o, ok := read[string(h.Commit.Record)]
			if !ok {
				if json.Unmarshal(h.Commit.Record, &o) != nil {
					continue
				}
				read[string(h.Commit.Record)] = o
			}
			if o.Key != j.Key || o.Incarnation < last.Incarnation {
				continue
			}
			if o.Incarnation > last.Incarnation || last.Shared == nil || o.Shared != nil && h.Commit.RaftIndex > index {
				last, index = o, h.Commit.RaftIndex
			}
		}
	}
	return last.Life, last.Shared
}

// storedBefore finds the whole epoch that a shared directory has from before e. The log may
// have forgotten it long before e was stored.
func storedBefore(j *scheduler.Job, e *scheduler.Epoch, held map[job.NodeID][]nodeapi.HeldEpoch) *scheduler.Epoch {
	for _, hs := range held {
		for _, h := range hs {
			if j.Shared == nil || h.Commit.Brief || h.Commit.Epoch >= e.Epoch || !slices.Contains(j.Shared.Epochs, h.Commit.Epoch) {
				continue
			}
			if whole := wholeEpoch(h.Commit, len(e.Images), held); whole != nil {
				return whole
			}
		}
	}
	return nil
}

// wholeEpoch returns the epoch that c committed, with the nodes that hold its images; nil unless it
// has so many pods, and each image is somewhere.
func wholeEpoch(c image.Commit, pods int, held map[job.NodeID][]nodeapi.HeldEpoch) *scheduler.Epoch {
	var then scheduler.Job
	if json.Unmarshal(c.Record, &then) != nil {
		return nil
	}
	if e := then.Find(c.Epoch); e != nil && len(e.Images) == pods {
		if whole, err := heldImages(*e, c, held); err == nil {
			return &whole
		}
	}
	return nil
}

// ownedBy assigns a job to the owner of its images. The record among the images names an
// owner too, but the owner can write anything there, even that the job is root's.
func ownedBy(s *job.Spec, c image.Commit, held map[job.NodeID][]nodeapi.HeldEpoch) error {
	found := false
	for _, hs := range held {
		for _, h := range hs {
			if h.Commit.Epoch != c.Epoch || h.Commit.SetDigest != c.SetDigest {
				continue
			}
			if found && s.UID != h.UID {
				return fmt.Errorf("job %d epoch %d: its images belong to several users", c.Job, c.Epoch)
			}
			s.UID, s.GID, s.Groups, found = h.UID, h.GID, nil, true
		}
	}
	return nil
}

// heldImages returns e, which c committed, with the nodes that hold its images.
func heldImages(e scheduler.Epoch, c image.Commit, held map[job.NodeID][]nodeapi.HeldEpoch) (scheduler.Epoch, error) {
	e.Images = slices.Clone(e.Images)
	by := holders(c, held)
	for i := range e.Images {
		im := &e.Images[i]
		im.Holders = by[im.Pod]
		if len(im.Holders) == 0 {
			return e, fmt.Errorf("job %d epoch %d: no intact image for ranks %v", c.Job, c.Epoch, im.Written.Ranks)
		}
	}
	return e, nil
}

// commitOf finds the COMMITTED record of an epoch that another record names.
func commitOf(e scheduler.Epoch, held map[job.NodeID][]nodeapi.HeldEpoch) (image.Commit, bool) {
	for _, hs := range held {
		for _, h := range hs {
			if h.Commit.Epoch == e.Epoch && h.Commit.SetDigest == e.SetDigest && !h.Commit.Brief {
				return h.Commit, true
			}
		}
	}
	return image.Commit{}, false
}

// holders lists for each pod the nodes that hold exactly the image that c committed.
func holders(c image.Commit, held map[job.NodeID][]nodeapi.HeldEpoch) map[job.PodIndex][]job.NodeID {
	out := map[job.PodIndex][]job.NodeID{}
	for _, node := range slices.Sorted(maps.Keys(held)) {
		for _, h := range held[node] {
			if h.Commit.Epoch != c.Epoch || h.Commit.SetDigest != c.SetDigest {
				continue
			}
			for pod, digest := range h.Pods {
				if digest != "" && digest == c.Pods[pod] {
					out[pod] = append(out[pod], node)
				}
			}
		}
	}
	return out
}
