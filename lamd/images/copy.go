package images

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// checkMax bounds how long another node may take to read a small image again. It
// comes on top of a copy that failed.
const checkMax = 20 * time.Second

// Copy makes this node hold a pod's image, fetched from the first holder that can give it
// whole. An image that is already here is checked when a recovery wants to use it, and
// fetched again if it is damaged.
//
// Expected errors: those of this node's store. If no holder could supply the image, the
// reply says so.
func (k *Keeper) Copy(ctx context.Context, r nodeapi.CopyRequest) (nodeapi.CopyReply, error) {
	return k.copies.Do(ctx, r, k.copy)
}

func (k *Keeper) copy(ctx context.Context, r nodeapi.CopyRequest) (out nodeapi.CopyReply, _ error) {
	ctx = k.Board.Attach(ctx, meter.Subject{Job: r.Job, Pod: r.Pod, Epoch: r.Epoch})
	unlock, err := k.copying.Lock(ctx, imageKey{r.Job, r.Epoch, r.Pod})
	if err != nil {
		return out, fmt.Errorf("copy image: %w", err)
	}
	defer unlock()
	prefetched := k.prefetched.take(imageKey{r.Job, r.Epoch, r.Pod})
	defer prefetched.Close()
	dir, err := k.store.CreateJob(r.Job, int(r.UID), int(r.GID))
	if err != nil {
		return out, err
	}
	defer func() { _ = dir.Close() }()
	if k.links(r.Owner) {
		k.link(ctx, dir, r) // receive checks the image, or fetches it after all
	}
	recv, err := k.receive(ctx, dir, r, &out)
	if err != nil || recv == nil {
		return out, err
	}
	if !r.Urgent {
		recv.Modest(k.Memory)
		recv.Recheck() // a recovery reads all
	}
	defer func() { out.Spoiled = recv.Spoiled() }()
	recv.Use(prefetched)
	if !r.Urgent && k.bypassCache() {
		recv.Direct()
	}
	var errs []error
	for _, from := range r.From {
		if from == k.self {
			continue
		}
		err := k.fetch(ctx, recv, from, r)
		if err == nil {
			break
		}
		if recv.Sufficient() { // another holder may have the rest
			continue
		}
		var disk *image.DiskError
		if errors.As(dir.Explain(err), &disk) { // a fault of the local disk: another holder would not help
			err = errors.Join(err, recv.Abort())
			k.log.Warn().Err(err).Uint64("job", uint64(r.Job)).Uint64("epoch", uint64(r.Epoch)).Int("pod", int(r.Pod)).Msg("image not received")
			out.Full, out.Failed = apierror.FullDisk(disk), disk.Error()
			return out, nil
		}
		errs = append(errs, fmt.Errorf("from %s: %w", from, err))
		if k.askDamaged(ctx, from, r, err) {
			out.Damaged = append(out.Damaged, from)
		}
	}
	if recv.Sufficient() && ctx.Err() == nil {
		if _, err := recv.Commit(); err != nil {
			return out, fmt.Errorf("copy image: %w", errors.Join(err, recv.Abort()))
		}
		if !r.Digests && (!r.Urgent || recv.Checked()) {
			return out, nil
		}
		return out, checkImage(ctx, dir, r.Check())
	}
	if len(errs) == 0 {
		errs = append(errs, errors.New("no other node has it"))
	}
	errs = append(errs, recv.Abort())
	out.Failed = fmt.Sprintf("copy image of job %d epoch %d pod %d: no holder could give it: %v", r.Job, r.Epoch, r.Pod, errors.Join(errs...))
	return out, nil
}

// receive begins to receive the image; it returns nil if the image is already here. For an
// urgent request such an image is checked, and received again if it is damaged.
func (k *Keeper) receive(ctx context.Context, dir *image.JobDir, r nodeapi.CopyRequest, out *nodeapi.CopyReply) (*image.Receiver, error) {
	recv, err := dir.Receive(r.Epoch, r.Pod, r.Written)
	switch {
	case err == nil && slices.Contains(r.From, k.self):
		out.Damaged = append(out.Damaged, k.self) // it should be here, and is not
		return recv, nil
	case errors.Is(err, image.ErrExists) && (!r.Urgent || k.Checked != nil && k.Checked(ctx, job.PodID{Job: r.Job, Pod: r.Pod}, r.Written.Digest)):
		return nil, nil //nolint:nilnil // nothing to receive
	case errors.Is(err, image.ErrExists), errors.Is(err, image.ErrCorrupt):
		why := checkImage(ctx, dir, r.Check())
		if ctx.Err() != nil {
			return nil, fmt.Errorf("check image: %w", context.Cause(ctx))
		}
		if why == nil {
			return nil, nil //nolint:nilnil // nothing to receive
		}
		if !image.IsDamage(why) {
			return nil, why
		}
		if _, lerr := dir.Open(r.Epoch, r.Pod); errors.Is(err, image.ErrCorrupt) && errors.Is(lerr, fs.ErrNotExist) {
			return nil, fmt.Errorf("copy image: %w", err) // the list that was asked for is at fault
		}
		k.log.Error().Err(why).Uint64("job", uint64(r.Job)).Uint64("epoch", uint64(r.Epoch)).Int("pod", int(r.Pod)).Msg("stored image is damaged; set aside")
		if slices.Contains(r.From, k.self) {
			out.Damaged = append(out.Damaged, k.self)
		}
		if err := dir.SetAside(r.Epoch, r.Pod); err != nil {
			return nil, err
		}
		recv, err = dir.Receive(r.Epoch, r.Pod, r.Written)
	}
	if err != nil {
		return nil, fmt.Errorf("copy image: %w", err)
	}
	return recv, nil
}

// Check reads this node's copy of an image whole.
func (k *Keeper) Check(ctx context.Context, r nodeapi.CheckRequest) (nodeapi.CheckReply, error) {
	dir, err := k.store.Job(r.Job)
	if errors.Is(err, fs.ErrNotExist) {
		return nodeapi.CheckReply{Damaged: "there are no images of that job"}, nil
	}
	if err != nil {
		return nodeapi.CheckReply{}, err
	}
	defer func() { _ = dir.Close() }()
	err = checkImage(ctx, dir, r)
	switch {
	case ctx.Err() != nil:
		return nodeapi.CheckReply{}, fmt.Errorf("check image: %w", context.Cause(ctx))
	case image.IsDamage(err):
		_ = dir.Suspect(r.Epoch, r.Pod) // the image may be gone
		return nodeapi.CheckReply{Damaged: err.Error()}, nil
	}
	return nodeapi.CheckReply{}, err
}

// checkImage reads a stored image whole, as a recovery will use it, and makes sure
// that it is the one that was announced. If the disk fails to read it twice (EIO),
// that is damage; other errors of reading are not.
func checkImage(ctx context.Context, dir *image.JobDir, r nodeapi.CheckRequest) error {
	err := readImage(ctx, dir, r)
	if !errors.Is(err, unix.EIO) {
		return err
	}
	if err = readImage(ctx, dir, r); errors.Is(err, unix.EIO) {
		err = fmt.Errorf("%w: %w", image.ErrCorrupt, err)
	}
	return err
}

// readImage reads an image once, and again without damaged files that it can do without.
func readImage(ctx context.Context, dir *image.JobDir, r nodeapi.CheckRequest) error {
	err := verifyImage(ctx, dir, r)
	if image.IsDamage(err) && dir.DropDamagedHelpers(ctx, r.Epoch, r.Pod) {
		return verifyImage(ctx, dir, r)
	}
	return err
}

func verifyImage(ctx context.Context, dir *image.JobDir, r nodeapi.CheckRequest) error {
	rd, err := dir.Open(r.Epoch, r.Pod)
	if err != nil {
		return fmt.Errorf("check image: %w", err)
	}
	defer func() { _ = rd.Close() }()
	if got := rd.Written().Digest; got != r.Written.Digest {
		return fmt.Errorf("check image: %w: digest %s, want %s", image.ErrCorrupt, got, r.Written.Digest)
	}
	if r.Digests {
		err = rd.VerifyDigests(ctx)
	} else {
		err = rd.Verify(ctx, image.Workers())
	}
	if err != nil {
		return fmt.Errorf("check image: %w", err)
	}
	return nil
}

// askDamaged asks a holder whose image did not arrive intact whether its copy is damaged. A
// holder that does not answer may be dead or short of resources; its copy does not count as
// damaged.
func (k *Keeper) askDamaged(ctx context.Context, node job.NodeID, r nodeapi.CopyRequest, why error) bool {
	damaged, err := k.checkHolder(ctx, node, r)
	ev := k.log.Warn().Err(why).Str("from", string(node)).Uint64("job", uint64(r.Job)).Uint64("epoch", uint64(r.Epoch)).Int("pod", int(r.Pod))
	if err != nil {
		ev.AnErr("check", err).Msg("image not received; its holder does not tell whether it has it")
		return false
	}
	ev.Str("damaged", damaged).Msg("image not received")
	return damaged != ""
}

// fetch takes the missing files from one holder.
func (k *Keeper) fetch(ctx context.Context, recv *image.Receiver, from job.NodeID, r nodeapi.CopyRequest) (err error) {
	stage := meter.Copy
	if r.Urgent {
		stage = meter.Fetch
	}
	_, task := meter.Begin(ctx, stage, recv.MissingBytes())
	defer task.End(&err)
	// The manifest comes first; files that this node turns out to have are no longer missing.
	for left := recv.Missing(); len(left) > 0; left = recv.Missing() {
		name := left[0]
		body, err := k.open(ctx, from, r, name)
		if err != nil {
			return err
		}
		task.Left(recv.MissingBytes())
		err = recv.File(ctx, name, task.Reader(body))
		if cerr := body.Close(); err == nil {
			err = cerr
		}
		if err != nil {
			return err
		}
	}
	return nil
}
