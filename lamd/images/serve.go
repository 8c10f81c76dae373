package images

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strconv"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/leftover"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Seal writes the COMMITTED record of an epoch.
func (k *Keeper) Seal(_ context.Context, r nodeapi.SealRequest) error {
	dir, err := k.store.Job(r.Commit.Job)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	select {
	case k.sealed <- struct{}{}:
	default:
	}
	return dir.MarkCommitted(r.Commit)
}

// Drop deletes an epoch of a job, or the whole job together with the journals of its files.
// The job's directory stays until the journals are gone, for another try.
func (k *Keeper) Drop(ctx context.Context, r nodeapi.DropRequest) error {
	k.prefetched.drop(func(p *prefetch) bool { return p.key.job == r.Job && (r.Epoch == 0 || p.key.epoch == r.Epoch) })
	if r.Epoch != 0 {
		return k.dropImages(r)
	}
	unlock, err := k.removing.Lock(ctx, r.Job)
	if err != nil {
		return err
	}
	defer unlock()
	if err := k.dropImages(r); err != nil {
		return err
	}
	if err := leftover.Remove(ctx, k.Dir(r.Job), r.Finished); err != nil {
		return err
	}
	if err := os.RemoveAll(k.Dir(r.Job)); err != nil {
		return fmt.Errorf("drop images of job %d: %w", r.Job, err)
	}
	return nil
}

// dropImages deletes images. Only one call runs at a time, as the leader and the sweeper
// may drop the same ones.
func (k *Keeper) dropImages(r nodeapi.DropRequest) error {
	k.dropping.Lock()
	defer k.dropping.Unlock()
	dir, err := k.store.Job(r.Job)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	if r.Epoch != 0 {
		return dir.Remove(r.Epoch)
	}
	return removeBut(dir, nil)
}

// serveImage sends one image file.
func (k *Keeper) serveImage(w http.ResponseWriter, r *http.Request) {
	f, err := k.openImage(r)
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			err = apierror.New(apierror.NoSuch, "%w", err)
		}
		apierror.Write(w, err)
		return
	}
	defer func() { _ = f.Close() }()
	st, err := f.Stat()
	if err != nil {
		apierror.Write(w, err)
		return
	}
	w.Header().Set("Content-Length", strconv.FormatInt(st.Size(), 10))
	_ = image.Send(w, f) // the receiver detects a short answer by its length
}

func (k *Keeper) openImage(r *http.Request) (*os.File, error) {
	dir, key, err := k.imageOf(r)
	if err != nil {
		return nil, err
	}
	defer func() { _ = dir.Close() }()
	return dir.OpenFile(key.epoch, key.pod, r.PathValue("file"))
}

// imageOf parses the path of an image, and opens the directory of its job.
func (k *Keeper) imageOf(r *http.Request) (*image.JobDir, imageKey, error) {
	id, err := job.ParseID(r.PathValue("job"))
	if err != nil {
		return nil, imageKey{}, apierror.New(apierror.Malformed, "%w", err)
	}
	epoch, err1 := strconv.ParseUint(r.PathValue("epoch"), 10, 64)
	pod, err2 := strconv.ParseUint(r.PathValue("pod"), 10, 31)
	if err1 != nil || err2 != nil {
		return nil, imageKey{}, apierror.New(apierror.Malformed, "image path: %s", r.URL.Path)
	}
	dir, err := k.store.Job(id)
	return dir, imageKey{id, job.Epoch(epoch), job.PodIndex(pod)}, err
}

// held lists the committed epochs of a job in this node's store.
func (k *Keeper) held(w http.ResponseWriter, r *http.Request) {
	id, err := job.ParseID(r.PathValue("job"))
	if err != nil {
		apierror.Write(w, apierror.New(apierror.Malformed, "%w", err))
		return
	}
	out := []nodeapi.HeldEpoch{}
	dir, err := k.store.Job(id)
	if err == nil {
		out, err = heldEpochs(dir, nil)
		_ = dir.Close() // read only
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		apierror.Write(w, err)
		return
	}
	if r.URL.Query().Has("brief") {
		for i := range out {
			c := &out[i].Commit
			out[i].RecordSum = sumOf(c)
			c.Pods, c.Record = nil, nil
		}
	}
	nodeapi.WriteJSON(w, out)
}

// sumOf identifies the pods and the job record of a commit.
func sumOf(c *image.Commit) string { return fmt.Sprintf("%s %x", c.SetDigest, sha256.Sum256(c.Record)) }

// heldEpochs lists the committed epochs of a directory. admit, unless nil, is called for
// every image; if it fails, so does heldEpochs.
func heldEpochs(dir *image.JobDir, admit func(*image.Summary) error) ([]nodeapi.HeldEpoch, error) {
	out := []nodeapi.HeldEpoch{}
	epochs, err := dir.Epochs()
	if err != nil {
		return nil, err
	}
	next, err := dir.Next()
	if err != nil {
		return nil, err
	}
	uid, gid, err := dir.Owner()
	if err != nil {
		return nil, err
	}
	for _, e := range epochs {
		c, err := dir.Committed(e.Epoch)
		if errors.Is(err, image.ErrVersion) {
			return nil, err
		}
		if err != nil {
			continue // not committed, or its record is damaged: not for a restart
		}
		h := nodeapi.HeldEpoch{Commit: c, Pods: map[job.PodIndex]string{}, Last: next - 1, UID: uid, GID: gid}
		for _, p := range e.Pods {
			rd, err := dir.Summary(e.Epoch, p)
			if errors.Is(err, image.ErrVersion) { // all holders have the same
				return nil, err
			}
			if err != nil {
				continue // damaged: another holder may have it whole
			}
			if admit != nil {
				err = admit(rd)
			}
			h.Pods[p] = rd.Written().Digest
			h.Stdio = append(h.Stdio, rd.Manifest().Stdio...)
			_ = rd.Close() // read only
			if err != nil {
				return nil, err
			}
		}
		out = append(out, h)
	}
	return out, nil
}
