package image

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

const usedName = "USED"

// JobDir is the directory of one job's images on this node:
// STATE/jobs/JOB. It is safe for concurrent use, also by several processes
// (a lamd and a pod supervisor) at once.
type JobDir struct {
	id   job.ID
	dir  *os.File
	step stepper
	room gauge
}

func newJobDir(id job.ID, dir *os.File) *JobDir {
	return &JobDir{id: id, dir: dir, room: newGauge(dir)}
}

// OpenJob opens the directory of job id, which exists.
//
// Expected errors: those of the file system.
func OpenJob(path string, id job.ID) (*JobDir, error) {
	d, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0) //nolint:gosec // the caller's choice
	if err != nil {
		return nil, fmt.Errorf("images of job %d: %w", id, err)
	}
	return newJobDir(id, d), nil
}

// Path returns the path of the directory.
func (d *JobDir) Path() string { return d.dir.Name() }

// BelongsTo reports whether the directory is user uid's or root's. New images get
// the same owner.
//
// Expected errors: ErrMismatch; those of stat(2).
func (d *JobDir) BelongsTo(uid int) error {
	_, err := belongsTo(d.dir, ".", uid)
	return err
}

// Owner returns the owner of the directory, which, unlike its contents, cannot be forged.
//
// Expected errors: those of stat(2).
func (d *JobDir) Owner() (uid, gid uint32, err error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(d.dir.Fd()), &st); err != nil {
		return 0, 0, &fs.PathError{Op: "stat", Path: d.Path(), Err: err}
	}
	return st.Uid, st.Gid, nil
}

// Close releases the directory. Writers and Readers made by it remain usable.
func (d *JobDir) Close() error { return d.dir.Close() }

// EpochInfo is what is stored here of an epoch.
type EpochInfo struct {
	Epoch     job.Epoch
	Committed bool
	Pods      []job.PodIndex // whole images, ascending
}

// Epochs lists the epochs stored here, ascending.
//
// Expected errors: those of the file system.
func (d *JobDir) Epochs() ([]EpochInfo, error) {
	names, err := listDir(d.dir)
	if err != nil {
		return nil, err
	}
	var out []EpochInfo
	for _, n := range names {
		e, err := strconv.ParseUint(n, 10, 64)
		if err != nil || e == 0 || strconv.FormatUint(e, 10) != n {
			continue
		}
		info := EpochInfo{Epoch: job.Epoch(e)}
		sub, err := openDirBeneath(d.dir, n)
		if errors.Is(err, fs.ErrNotExist) {
			continue // removed meanwhile
		}
		if err != nil {
			return nil, err
		}
		pods, err := listDir(sub)
		if err = errors.Join(err, sub.Close()); err != nil {
			return nil, err
		}
		for _, p := range pods {
			if p == committedName {
				info.Committed = true
			}
			if i, err := strconv.Atoi(strings.TrimPrefix(p, "pod")); err == nil && p == podName(i) {
				info.Pods = append(info.Pods, job.PodIndex(i))
			}
		}
		slices.Sort(info.Pods)
		out = append(out, info)
	}
	slices.SortFunc(out, func(a, b EpochInfo) int { return cmp.Compare(a.Epoch, b.Epoch) })
	return out, nil
}

func listDir(d *os.File) ([]string, error) {
	again, err := openDirBeneath(d, ".") // a directory stream of our own
	if err != nil {
		return nil, err
	}
	defer again.Close()
	return again.Readdirnames(-1)
}

// Create begins the image of a pod at an epoch. The number must be new: an image
// that exists is refused, and so are all epochs up to the highest removed one.
//
// Expected errors: ErrExists, ErrEpochUsed, those of the file system.
func (d *JobDir) Create(id Identity, o Options) (*Writer, error) {
	if id.Job != d.id || id.Epoch == 0 || id.Pod < 0 {
		return nil, fmt.Errorf("image of job %d epoch %d pod %d: %w", id.Job, id.Epoch, id.Pod, os.ErrInvalid)
	}
	remake(d.dir, 0o700)
	used, err := d.used()
	if err != nil {
		return nil, err
	}
	if id.Epoch <= used {
		return nil, fmt.Errorf("job %d epoch %d: %w", d.id, id.Epoch, ErrEpochUsed)
	}
	parent, err := mkdirBeneath(d.dir, epochName(id.Epoch), d.step)
	if err != nil {
		return nil, fmt.Errorf("job %d epoch %d: %w", d.id, id.Epoch, err)
	}
	w, err := newWriter(parent, podName(int(id.Pod)), id, o, d.step)
	if err != nil {
		return nil, fmt.Errorf("job %d epoch %d pod %d: %w", d.id, id.Epoch, id.Pod, errors.Join(err, parent.Close()))
	}
	w.pool = helperPool{parent}
	return w, nil
}

func epochName(e job.Epoch) string { return strconv.FormatUint(uint64(e), 10) }

// Open opens the image of pod at epoch.
//
// Expected errors: fs.ErrNotExist, ErrCorrupt, ErrIncomplete, those of reading.
func (d *JobDir) Open(epoch job.Epoch, pod job.PodIndex) (*Reader, error) {
	dir, err := openDirBeneath(d.dir, epochName(epoch)+"/"+podName(int(pod)))
	if err != nil {
		return nil, fmt.Errorf("job %d epoch %d pod %d: %w", d.id, epoch, pod, err)
	}
	return newReader(dir, &Identity{Epoch: epoch, Pod: pod})
}

// Summary is Open for listings. It reads no page file, so its time does not grow with the memory
// of the pod, and damage within those files is left for Open and Verify to find.
//
// Expected errors: as Open.
func (d *JobDir) Summary(epoch job.Epoch, pod job.PodIndex) (*Summary, error) {
	dir, err := openDirBeneath(d.dir, epochName(epoch)+"/"+podName(int(pod)))
	if err != nil {
		return nil, fmt.Errorf("job %d epoch %d pod %d: %w", d.id, epoch, pod, err)
	}
	return newSummary(dir, &Identity{Epoch: epoch, Pod: pod})
}

// OpenFile opens one file of a stored image for sending it. Only names that
// this package makes are accepted.
//
// Expected errors: fs.ErrNotExist, also for such names; those of the file system.
func (d *JobDir) OpenFile(epoch job.Epoch, pod job.PodIndex, name string) (*os.File, error) {
	if _, _, _, ok := parsePart(name); !ok && name != ManifestName {
		return nil, fmt.Errorf("image file %q: %w", name, fs.ErrNotExist)
	}
	return openBeneath(d.dir, epochName(epoch)+"/"+podName(int(pod))+"/"+name, unix.O_RDONLY, 0)
}

// Next returns the lowest epoch number above all that were ever used here.
//
// Expected errors: those of the file system.
func (d *JobDir) Next() (job.Epoch, error) {
	next, err := d.used()
	if err != nil {
		return 0, err
	}
	all, err := d.Epochs()
	if err != nil {
		return 0, err
	}
	if n := len(all); n > 0 {
		next = max(next, all[n-1].Epoch)
	}
	return next + 1, nil
}

// used returns the highest epoch that was removed, 0 for none.
func (d *JobDir) used() (job.Epoch, error) {
	noted, err := d.noted()
	if err != nil {
		return 0, err
	}
	hollow, err := d.hollow()
	return max(noted, hollow), err
}

// noted returns the highest epoch that Remove noted, 0 for none.
func (d *JobDir) noted() (job.Epoch, error) {
	b, err := readBeneath(d.dir, usedName, 64)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("job %d: %w", d.id, err)
	}
	if err := usedFormat.Check(filepath.Join(d.Path(), usedName), b); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrVersion, err)
	}
	e, err := strconv.ParseUint(string(bytes.TrimSpace(b)), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%w: job %d: %s: %w", ErrCorrupt, d.id, usedName, err)
	}
	return job.Epoch(e), nil
}

// hollow returns the highest epoch of which only the directory is left, see makeRoom.
func (d *JobDir) hollow() (job.Epoch, error) {
	names, err := listDir(d.dir)
	if err != nil {
		return 0, fmt.Errorf("job %d: %w", d.id, err)
	}
	var last job.Epoch
	for _, n := range names {
		if e, err := strconv.ParseUint(strings.TrimSuffix(strings.TrimPrefix(n, "."), goneSuffix), 10, 64); err == nil && n == goneName(job.Epoch(e)) {
			last = max(last, job.Epoch(e))
		}
	}
	return last, nil
}

const goneSuffix = ".gone"

func goneName(e job.Epoch) string { return "." + epochName(e) + goneSuffix }

// makeRoom deletes the images of an epoch whose number cannot be noted, as the disk is full. The
// directory stays, and serves as the record of the number.
func (d *JobDir) makeRoom(epoch job.Epoch) error {
	gone := goneName(epoch)
	empty := func() error {
		dir, err := openDirBeneath(d.dir, gone)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		defer dir.Close()
		names, err := listDir(dir)
		for _, n := range names {
			if n == committedName {
				err = errors.Join(err, unlinkBeneath(dir, n, 0))
			} else {
				err = errors.Join(err, removeTree(dir, n, 0, d.step))
			}
		}
		return err
	}
	if err := empty(); err != nil { // of an earlier try
		return err
	}
	if err := renameBeneath(d.dir, epochName(epoch), gone, d.step); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return empty()
}

// Remove deletes all that is stored of epoch, whole or half-written. The
// number is noted first, durably, so that Create never takes it again. It is no
// error if there is nothing to delete.
//
// Precondition: only one process removes epochs of a job at a time.
// Expected errors: those of the file system.
func (d *JobDir) Remove(epoch job.Epoch) error {
	noted, err := d.noted()
	if err != nil {
		return err
	}
	if epoch > noted {
		note := func() error { return replaceFile(d.dir, usedName, []byte(epochName(epoch)+"\n"), d.step) }
		err := note()
		if noSpace(err) {
			if err = d.makeRoom(epoch); err == nil {
				err = note()
			}
		}
		if err != nil {
			return fmt.Errorf("job %d: remove epoch %d: %w", d.id, epoch, err)
		}
	}
	// A half-removed epoch must not look committed, nor a pod of it whole.
	if err := removeAtomically(d.dir, epochName(epoch), goneName(epoch), 1, d.step); err != nil {
		return fmt.Errorf("job %d: remove epoch %d: %w", d.id, epoch, err)
	}
	return d.pruneHelpers()
}

// RemoveBefore deletes the epochs before one that stays. It needs no room, as that one keeps their numbers from
// being used again, and it may run beside the writer of a later one.
//
// Expected errors: those of the file system.
func (d *JobDir) RemoveBefore(stays job.Epoch) error {
	all, err := d.Epochs()
	for _, e := range all {
		if e.Epoch < stays {
			err = errors.Join(err, removeAtomically(d.dir, epochName(e.Epoch), goneName(e.Epoch), 1, d.step))
		}
	}
	return errors.Join(err, d.pruneHelpers())
}
