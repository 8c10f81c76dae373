package images

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// claimMax bounds operations that a file server completes quickly.
const claimMax = 30 * time.Second

// saving is an epoch on its way to a shared directory.
type saving struct {
	*Stores
	job    *scheduler.Job
	e      *scheduler.Epoch
	dir    string
	nodes  []job.NodeID                  // that hold images of it
	held   map[job.NodeID][]job.PodIndex // ... and which
	before []job.Epoch                   // what the directory had
	last   bool                          // the job does not run on
	tight  bool                          // the directory may have no room for it
	sealed bool                          // as far as is known, other clusters may restart it
	cpu    time.Duration                 // that the nodes have used for its images
}

// Save stores a committed epoch of a job in a shared directory as well, and then removes
// all older ones there but one. It returns how many bytes were written; the rest was there
// already. After a failure the directory is as before, unless its superseded epoch had to make room.
//
// Expected errors: *apierror.Error, naming node and cause.
func (s *Stores) Save(ctx context.Context, id job.ID, epoch job.Epoch, dir string) (int64, error) {
	return s.save(ctx, id, epoch, &saving{Stores: s, dir: dir})
}

// SaveLast is Save for a job that does not run on. Its epoch may take the room that others leave to the job.
func (s *Stores) SaveLast(ctx context.Context, id job.ID, epoch job.Epoch, dir string) (int64, error) {
	return s.save(ctx, id, epoch, &saving{Stores: s, dir: dir, last: true})
}

func (s *Stores) save(ctx context.Context, id job.ID, epoch job.Epoch, v *saving) (int64, error) {
	unlock, err := s.busy.Lock(ctx, id)
	if err != nil {
		return 0, err
	}
	defer unlock()
	if v.job = s.State().Jobs[id]; v.job != nil {
		v.e = v.job.Find(epoch)
	}
	if v.e == nil {
		return 0, apierror.New(apierror.Stale, "newer epochs replaced %d before it was there: try again", epoch)
	}
	v.held = map[job.NodeID][]job.PodIndex{}
	for _, im := range v.e.Images {
		for _, n := range im.Holders {
			if v.held[n] = append(v.held[n], im.Pod); len(v.held[n]) == 1 {
				v.nodes = append(v.nodes, n)
			}
		}
	}
	if err := v.claim(ctx); err != nil {
		return 0, err
	}
	begun := time.Now()
	bytes, err := v.run(ctx)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*claimMax)
	defer cancel()
	if err == nil {
		work := cost.Parts{Wall: time.Since(begun), CPU: v.cpu, Bytes: bytes}
		if err = v.done(ctx); err == nil {
			v.charge(ctx, work)
		}
		return bytes, err
	}
	if uerr := v.undo(ctx); uerr != nil {
		s.Log.Warn().Err(uerr).Uint64("job", uint64(id)).Msg("nodes keep images for a shared directory until the next leader")
	}
	return 0, err
}

// claim makes the directory the job's, and records in the log what it will contain. From
// then on the ranks compute only while other clusters can see the job's beats there.
func (v *saving) claim(ctx context.Context) error {
	if s := v.job.Shared; s != nil && s.Dir != v.dir {
		if _, err := v.do(ctx, v.near(v.job), claimMax, sharedRequest(nodeapi.SharedBeat, s.Dir, v.job)); apierror.CodeOf(err) != apierror.NoSuch {
			return apierror.New(apierror.Refused, "the checkpoints of this job are in %s: name that, or remove it first", s.Dir)
		}
	}
	term, _ := v.Term()
	at := now()
	has, err := v.do(ctx, v.nodes, claimMax, v.request(nodeapi.SharedClaim))
	if err != nil {
		return err
	}
	v.before, v.tight = has.Epochs, has.Tight
	v.beats.claimed(term, lifeOf(v.job), at)
	return v.note(ctx, func(is *scheduler.Shared) *scheduler.Shared {
		return &scheduler.Shared{Dir: v.dir, FS: has.FS, Epochs: append(v.still(is, v.before), v.e.Epoch), Storing: v.e.Epoch, Term: term}
	})
}

// run returns how much was written.
func (v *saving) run(ctx context.Context) (bytes int64, err error) {
	if v.tight {
		if err := v.fits(ctx); err != nil {
			return 0, err
		}
	}
	v.tellNodes(ctx)
	if bytes, err = v.eachImage(ctx, nodeapi.SharedSave); err != nil {
		return 0, err
	}
	v.sealed = true
	return bytes, v.seal(ctx)
}

// charge records in the log what the copy has cost the ranks, if they run on.
func (v *saving) charge(ctx context.Context, p cost.Parts) {
	if v.last {
		return
	}
	c := scheduler.Charge{Job: v.job.ID, Epoch: v.e.Epoch, Store: true, MS: cost.MS(p.Total()), Parts: p}
	if err := v.Apply(ctx, scheduler.Command{Charge: &c}); err != nil {
		v.Log.Debug().Err(err).Uint64("job", uint64(v.job.ID)).Msg("the cost of storing a checkpoint is not recorded")
	}
}

// keep lists what the directory has once the epoch is there.
func (v *saving) keep() []job.Epoch {
	return append(slices.Clone(v.before[max(0, len(v.before)-1):]), v.e.Epoch)
}

// done records in the log that the epoch is stored.
func (v *saving) done(ctx context.Context) error {
	there := false
	err := v.note(ctx, func(is *scheduler.Shared) *scheduler.Shared {
		if is == nil || is.Dir != v.dir {
			return is
		}
		in := *is
		in.Epochs, in.Storing, in.Term = v.still(is, v.keep()), 0, 0
		there = slices.Contains(in.Epochs, v.e.Epoch)
		return &in
	})
	if err == nil && !there {
		return apierror.New(apierror.Impossible, "%s was removed meanwhile, or the job went back behind epoch %d: try again", v.dir, v.e.Epoch)
	}
	return err
}

// undo removes what did not become whole. While the directory may have the epoch, the log says
// so, too.
func (v *saving) undo(ctx context.Context) error {
	if _, leads := v.Term(); !leads { // it could remove what the next leader is storing
		return nodeapi.ErrNotLeading
	}
	_, err := v.do(ctx, v.nodes, claimMax, v.request(nodeapi.SharedClaim))
	if err != nil && v.sealed {
		return err
	}
	return v.note(ctx, func(is *scheduler.Shared) *scheduler.Shared {
		if is == nil || is.Dir != v.dir || len(v.before) == 0 { // no other cluster can restart it
			return nil
		}
		in := *is
		in.Epochs, in.Storing, in.Term = v.still(is, v.before), 0, 0
		return &in
	})
}

// still returns those of the given epochs to which the log still allows a return.
func (v *saving) still(is *scheduler.Shared, of []job.Epoch) []job.Epoch {
	return slices.DeleteFunc(slices.Clone(of), func(e job.Epoch) bool {
		return is != nil && is.Dir == v.dir && !slices.Contains(is.Epochs, e)
	})
}

// note changes what the log says of a shared directory.
func (v *saving) note(ctx context.Context, change func(is *scheduler.Shared) *scheduler.Shared) error {
	for try := 0; ; try++ {
		j := v.State().Jobs[v.job.ID]
		if j == nil {
			return apierror.New(apierror.NoSuch, "there is no job %v any more", v.job.ID)
		}
		err := v.Apply(ctx, scheduler.Command{Store: &scheduler.Store{Job: j.ID, Life: v.job.Life, Was: j.Shared, In: change(j.Shared)}})
		if apierror.CodeOf(err) != apierror.Stale || try == 5 { // else it has changed since
			return err
		}
	}
}

func (v *saving) request(op nodeapi.SharedOp) nodeapi.SharedRequest {
	r := sharedRequest(op, v.dir, v.job)
	r.Epoch, r.Files = v.e.Epoch, journal.Config{Dirs: v.job.Spec.FilesDirs, Key: v.job.Spec.FilesKey}
	r.Size, r.Last = sizeOf(v.e), v.last
	return r
}

// tellNodes writes the directory into the epoch's record on the nodes that keep it, before other
// clusters can restart the job from there. Records of later epochs name it anyway.
func (v *saving) tellNodes(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, nodeapi.ShortMax)
	defer cancel()
	st := v.State()
	j := st.Jobs[v.job.ID]
	if j == nil {
		return
	}
	c, err := nodeapi.Sealed(j, *v.e)
	c.RaftIndex = st.Index
	nodeapi.AtMost(askAtOnce, len(v.nodes), func(i int) {
		if !nodeapi.KeepsRecord(*v.e, v.held[v.nodes[i]]) {
			return
		}
		err := err
		if err == nil {
			err = v.Peers.Call(ctx, v.nodes[i], http.MethodPost, "/v1/node/seal", nodeapi.SealRequest{Commit: c}, nil)
		}
		if err != nil {
			v.Log.Warn().Err(err).Str("node", string(v.nodes[i])).Str("dir", v.dir).Msg("the node's images do not name the shared directory")
		}
	})
}

// eachImage has op done for each image by a node that holds it, all at once, and adds up the bytes.
func (v *saving) eachImage(ctx context.Context, op nodeapi.SharedOp) (bytes int64, err error) {
	replies, errs := make([]nodeapi.SharedReply, len(v.e.Images)), make([]error, len(v.e.Images))
	nodeapi.AtMost(askAtOnce, len(v.e.Images), func(i int) {
		im := &v.e.Images[i]
		r := v.request(op)
		r.Pod, r.Written = im.Pod, im.Written
		r.Size = min(r.Size, v.e.Bytes) // the images count the copy of a helper once each
		replies[i], errs[i] = v.do(ctx, im.Holders, job.SharedMax(im.Written.Size()), r)
	})
	for i := range errs {
		if errs[i] != nil {
			return 0, errs[i]
		}
		bytes += replies[i].Bytes
		v.cpu += replies[i].CPU
	}
	return bytes, nil
}

// seal commits the epoch there, with a record that says what is there then.
func (v *saving) seal(ctx context.Context) error {
	r := v.request(nodeapi.SharedSeal)
	r.Keep = v.keep()
	j := *v.job
	j.Shared = &scheduler.Shared{Dir: v.dir, Epochs: r.Keep}
	c, err := nodeapi.Sealed(&j, *v.e)
	if err != nil {
		return err
	}
	r.Commit = &c
	_, err = v.do(ctx, v.nodes, claimMax, r)
	return err
}

// do asks one node after the other to do something in a shared directory, until one does.
//
// Expected errors: *apierror.Error, of a node that answered if there is one; apierror.NoSuch
// only when all nodes say so.
func (s *Stores) do(ctx context.Context, nodes []job.NodeID, limit time.Duration, r nodeapi.SharedRequest) (out nodeapi.SharedReply, err error) {
	failed, gone := apierror.New(apierror.Impossible, "no living node can be asked"), 0
	for i, n := range nodes {
		out, err = s.doAt(ctx, n, limit, r)
		code := apierror.CodeOf(err)
		switch {
		case err == nil:
			return out, nil
		case code != "":
			failed = apierror.New(code, "%s: %w", n, err)
		case i == 0:
			failed = apierror.New(apierror.Impossible, "%s: %w", n, err)
		}
		if code == apierror.NoSuch {
			gone++
		}
		if code == apierror.NoSpace || code == apierror.Busy || ctx.Err() != nil {
			break // another node would get the same error
		}
	}
	if failed.Code == apierror.NoSuch && gone < len(nodes) {
		failed.Code = apierror.Impossible
	}
	return out, failed
}

func (s *Stores) doAt(ctx context.Context, n job.NodeID, limit time.Duration, r nodeapi.SharedRequest) (out nodeapi.SharedReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	r.Yield = r.Yield && !s.KeepSuperseded
	err = s.Peers.Call(ctx, n, http.MethodPost, "/v1/node/shared", r, &out)
	return out, err
}

// From makes a job's record out of what is in a shared directory, as Collect does out of the
// stores, with what the job had printed then. Any node that sees the directory will do.
//
// Expected errors: *apierror.Error.
func (s *Stores) From(ctx context.Context, dir string, owner nodeapi.Owner, want job.Epoch) (scheduler.Job, string, error) {
	out, err := s.do(ctx, s.Nodes(), claimMax, nodeapi.SharedRequest{Op: nodeapi.SharedLook, Dir: dir, Owner: owner})
	if err != nil {
		return scheduler.Job{}, "", err
	}
	if len(out.Held) == 0 {
		return scheduler.Job{}, "", apierror.New(apierror.NoSuch, "%s has no checkpoint that became whole", dir)
	}
	held := map[job.NodeID][]nodeapi.HeldEpoch{job.NodeID(dir): out.Held}
	j, err := assemble(held, out.Held[0].Commit.Job, want)
	if err != nil {
		return j, "", fmt.Errorf("%s: %w", dir, err)
	}
	j.Shared = &scheduler.Shared{Dir: dir, FS: out.FS} // it may have been moved since
	for _, h := range out.Held {
		j.Shared.Epochs = append(j.Shared.Epochs, h.Commit.Epoch)
	}
	return j, printed(held, *j.Newest()).String(), nil
}
