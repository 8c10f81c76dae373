package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// keyName is the file that identifies a shared directory and its job. A node that does not
// see this file is looking at a different directory, such as an empty mount point.
const keyName = "JOB"

// keyFormat is the version of that file. Version 1 is the bare key.
const keyFormat statefile.Format = 1

// OwnerMain does what a nodeapi.SharedRequest on in says, with the rights of the process, and
// answers on out. It returns the exit status; after a failure errs has an apierror.Error.
func OwnerMain(ctx context.Context, in io.Reader, out, errs io.Writer) int {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var r nodeapi.SharedRequest
	d := json.NewDecoder(in)
	err := d.Decode(&r)
	if err == nil {
		go func() { // ends with the process
			_, _ = io.Copy(io.Discard, in) // until the daemon ends, or wants no answer
			cancel()
		}()
		err = serveOwner(ctx, r, out)
	}
	if err == nil {
		return 0
	}
	_ = json.NewEncoder(errs).Encode(told(r.Dir, err)) // nowhere else to say it
	return 1
}

// told converts an error to the form in which the daemon receives it.
func told(dir string, err error) *apierror.Error {
	var e *apierror.Error
	switch {
	case errors.As(err, &e):
		return e
	case apierror.FullDisk(err):
		return apierror.New(apierror.NoSpace, "%s is full, or your quota there is used up", dir)
	}
	return apierror.New(apierror.Refused, "%w", err)
}

func serveOwner(ctx context.Context, r nodeapi.SharedRequest, out io.Writer) error {
	dir, err := openShared(r)
	if apierror.CodeOf(err) == apierror.NoSuch && r.FS != "" && r.FS != fileSystem(r.Dir) {
		return apierror.New(apierror.Impossible, "the file system of %s is not mounted there: mount it, or another one of its type if it is lost for good", r.Dir)
	}
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	if r.Op == nodeapi.SharedRead {
		f, err := dir.OpenFile(r.Epoch, r.Pod, r.File)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		_, err = io.Copy(out, f)
		return err
	}
	stop := func() {}
	if r.Op == nodeapi.SharedSave {
		ctx, stop = meter.Forward(ctx, out)
	}
	reply, err := inShared(ctx, dir, r)
	if stop(); err != nil {
		return explainShared(dir, err)
	}
	return json.NewEncoder(out).Encode(reply)
}

// openShared opens a shared directory if it is the job's.
//
// Expected errors: apierror.NoSuch, apierror.Refused; those of the file system.
func openShared(r nodeapi.SharedRequest) (*image.JobDir, error) {
	id := r.Job
	if r.Commit != nil {
		id = r.Commit.Job
	}
	dir, err := image.OpenJob(r.Dir, id)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, apierror.New(apierror.NoSuch, "%s is not to be seen there: %w", r.Dir, errors.Unwrap(err))
	}
	if err != nil {
		return nil, err
	}
	if uid, _, oerr := dir.Owner(); r.Op == nodeapi.SharedClaim {
		if err = errors.Join(oerr, claim(r.Dir, r.Key)); err == nil && int(uid) != os.Getuid() {
			err = apierror.New(apierror.Refused, "%s belongs to another user: name a directory of your own", r.Dir)
		}
	} else if err = known(r.Dir, r.Key); err == nil && r.Op == nodeapi.SharedSave {
		var is running
		if is, err = runs(r.Dir); err == nil && is.another(r.Life) {
			err = goesOn(r.Dir)
		}
	}
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return dir, nil
}

// fileSystem names the file system that path is on, or would be, by its type and where it
// is mounted. "" when that is not known.
func fileSystem(path string) string {
	path, st, err := filesys.Nearest(path)
	mount, merr := kernel.MountID(unix.AT_FDCWD, path, 0)
	for path != "/" && merr == nil {
		var above int
		if above, merr = kernel.MountID(unix.AT_FDCWD, filepath.Dir(path), 0); above != mount {
			break
		}
		path = filepath.Dir(path)
	}
	if err != nil || merr != nil {
		return ""
	}
	return fmt.Sprintf("%x %s", st.Kind, path)
}

// inShared carries out an op that has a reply.
func inShared(ctx context.Context, dir *image.JobDir, r nodeapi.SharedRequest) (out nodeapi.SharedReply, err error) {
	switch r.Op {
	case nodeapi.SharedClaim:
		out.FS = fileSystem(r.Dir)
		out.Epochs, err = enter(dir, r)
		out.Tight = !r.Link && dir.Fits(r.Size, sharedOptions(&r)) != nil
	case nodeapi.SharedFits:
		err = dir.Fits(r.Size, sharedOptions(&r))
	case nodeapi.SharedBeat:
		out.Taken, err = beat(r.Dir, r.Life, r.Next, r.Keep)
		if apierror.FullDisk(err) { // the job has to run on: its newest checkpoint there is enough
			if err = newestOnly(dir, r.Keep); err == nil {
				out.Taken, err = beat(r.Dir, r.Life, r.Next, r.Keep)
			}
		}
		if err == nil && !out.Taken && r.Next == "" {
			_ = makeRoom(dir, &r) // the next beat tries again
		}
	case nodeapi.SharedTake:
		err = take(ctx, r.Dir, r.Former, r.Of, r.Life)
	case nodeapi.SharedSave, nodeapi.SharedLacks:
		var from *image.JobDir
		if from, err = image.OpenJob(r.Images, r.Job); err != nil {
			return out, err
		}
		defer func() { _ = from.Close() }()
		if r.Op == nodeapi.SharedLacks {
			out.Bytes, err = from.Lacking(dir, r.Epoch, r.Pod)
		} else if out.Bytes, err = saveImage(ctx, from, dir, &r); err == nil {
			err = journal.Keep(r.Files, r.Dir)
		}
	case nodeapi.SharedSeal:
		err = seal(dir, r)
	case nodeapi.SharedLook:
		out.FS = fileSystem(r.Dir)
		out.Held, err = look(dir)
	case nodeapi.SharedCheck:
		err = readImage(ctx, dir, nodeapi.CheckRequest{Job: r.Job, Epoch: r.Epoch, Pod: r.Pod, Written: r.Written, Digests: r.Digests})
		if image.IsDamage(err) {
			out.Damaged, err = err.Error(), nil
		}
	case nodeapi.SharedRead:
	default:
		err = apierror.New(apierror.Malformed, "unknown op %q", r.Op)
	}
	return out, err
}

// saveImage brings the image of a pod to a shared directory, and returns the bytes that are new there.
func saveImage(ctx context.Context, from, to *image.JobDir, r *nodeapi.SharedRequest) (int64, error) {
	if r.Link {
		if bytes, err := from.Lacking(to, r.Epoch, r.Pod); err == nil && from.Link(ctx, to, r.Epoch, r.Pod, r.Written) == nil {
			return bytes, nil
		}
	}
	return from.Copy(ctx, to, r.Epoch, r.Pod, r.Written, image.CopyOptions{Options: sharedOptions(r), Epoch: r.Size})
}

// enter begins to store a job, and returns what is whole there already. The rest is removed.
func enter(dir *image.JobDir, r nodeapi.SharedRequest) ([]job.Epoch, error) {
	if len(r.Keep) == 0 { // the job was not bound to it
		if err := settle(dir, r.Life); err != nil {
			return nil, err
		}
	}
	if err := own(r); err != nil {
		return nil, err
	}
	if err := makeRoom(dir, &r); err != nil {
		return nil, err
	}
	all, err := tidy(dir, r.Keep)
	if err == nil && len(all) == 0 {
		err = journal.Unkeep(r.Files, r.Dir)
	}
	return all, err
}

// own makes sure that the directory still belongs to a life, which then has silentFor for
// what it writes there.
//
// Expected errors: apierror.Busy.
func own(r nodeapi.SharedRequest) error {
	taken, err := beat(r.Dir, r.Life, "", r.Keep)
	if taken {
		return goesOn(r.Dir)
	}
	return err
}

func goesOn(dir string) error {
	return apierror.New(apierror.Busy, "the job was restarted from %s in another cluster, and goes on there", dir)
}

// seal commits an epoch if all of it is there, and removes what is not needed any more.
func seal(dir *image.JobDir, r nodeapi.SharedRequest) error {
	if err := own(r); err != nil {
		return err
	}
	for pod, digest := range r.Commit.Pods {
		im, err := dir.Summary(r.Commit.Epoch, pod)
		if err == nil && im.Written().Digest != digest {
			err = errors.New("it is another one")
		}
		if im != nil {
			_ = im.Close() // read only
		}
		if err != nil {
			return apierror.New(apierror.Impossible, "the image of pod %d did not stay in %s: try again: %w", pod, r.Dir, err)
		}
	}
	if err := dir.MarkCommitted(*r.Commit); err != nil {
		return err
	}
	_ = errors.Join(removeBut(dir, r.Keep), makeRoom(dir, &r)) // the next one tries again
	return nil
}

// claim makes dir the shared directory of a job. A directory that contains anything else is left unchanged.
func claim(dir, key string) error {
	path := filepath.Join(dir, keyName)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	mine, err := statefile.Unfinished(path)
	if err != nil {
		return err
	}
	if len(entries) > len(mine) {
		err := known(dir, key)
		if errors.Is(err, fs.ErrNotExist) {
			return apierror.New(apierror.Refused, "%s has other files: name a directory for the checkpoints of this job alone", dir)
		}
		return err
	}
	return statefile.Replace(path, []byte(key+"\n"))
}

// known makes sure that dir is the shared directory of a job; "" stands for any.
func known(dir, key string) error {
	has, err := statefile.Read(filepath.Join(dir, keyName), statefile.Small)
	if err == nil {
		err = keyFormat.Check(filepath.Join(dir, keyName), has)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return apierror.New(apierror.NoSuch, "%s has no checkpoints there: they were removed, or it is not the directory that other nodes see: %w", dir, err)
	case err != nil:
		return err
	case key != "" && strings.TrimSpace(string(has)) != key:
		return apierror.New(apierror.NoSuch, "%s has checkpoints of another job: name a directory for this one alone", dir)
	}
	return nil
}

// tidy keeps those of the given epochs that are complete, removes all others, and lists the kept ones.
func tidy(dir *image.JobDir, of []job.Epoch) ([]job.Epoch, error) {
	all, err := whole(dir, of)
	if err != nil {
		return nil, err
	}
	return all, removeBut(dir, all)
}

// newestOnly makes room: it removes everything older than the newest complete one of the
// given epochs. Another epoch may still be being written.
func newestOnly(dir *image.JobDir, of []job.Epoch) error {
	there, err := whole(dir, of)
	if err != nil || len(there) == 0 {
		return err
	}
	return dir.RemoveBefore(there[len(there)-1])
}

// whole lists those of the given epochs that are committed, ascending.
func whole(dir *image.JobDir, of []job.Epoch) (out []job.Epoch, err error) {
	all, err := dir.Epochs()
	for _, e := range all {
		if e.Committed && slices.Contains(of, e.Epoch) {
			out = append(out, e.Epoch)
		}
	}
	return out, err
}

func removeBut(dir *image.JobDir, keep []job.Epoch) error {
	all, err := dir.Epochs()
	if err != nil {
		return err
	}
	for _, e := range all {
		if !slices.Contains(keep, e.Epoch) {
			err = errors.Join(err, dir.Remove(e.Epoch))
		}
	}
	return err
}

// look lists the epochs that the job can go on from. All files must belong to the job's
// owner: any other user who could write there could run code with the owner's rights.
func look(dir *image.JobDir) ([]nodeapi.HeldEpoch, error) {
	uid, _, err := dir.Owner()
	if err != nil {
		return nil, err
	}
	is, err := runs(dir.Path())
	if err != nil {
		return nil, err
	}
	all, err := heldEpochs(dir, func(r *image.Summary) error {
		if err := r.BelongsTo(int(uid)); err != nil {
			return fmt.Errorf("not restarted: %w", err)
		}
		return nil
	})
	return slices.DeleteFunc(all, func(h nodeapi.HeldEpoch) bool { return !slices.Contains(is.Epochs, h.Commit.Epoch) }), err
}
