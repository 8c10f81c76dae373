package journal

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/quota"
)

// PlacePrefix begins the name of every directory that holds journals. What a program has
// open in there is a file that it removed.
const PlacePrefix = ".lampause-"

const readme = `lampause keeps in this directory how files of a running job were at its last checkpoints,
so that they go back with the job when a node dies. It is removed when the job ends.
If no such job runs, and none is to be restarted, you may delete it.
But files in "left" are yours: they could not be put back, and are nowhere else.
`

// volume is a file system, or a part of one that is mounted by itself: files cannot be
// moved between volumes.
type volume struct {
	j     *Journal
	mount int
	roots []folder // the covered directories, where they were at first
	place folder   // the journals

	// On a network file system a node sees the changes of other nodes late.
	remote bool

	logOnly bool // see Config.LogOverlays

	lockless atomic.Bool // the file system has no locks

	count *os.File // counter

	oldest job.Epoch // to which the job may return
	shared []string  // for people: directories that other jobs have, too, or that are on an untried file system

	mu     sync.Mutex // one change at a time
	e      *epoch     // what is noted now; nil before the first epoch
	known  bool       // e is what the place says
	lock   *os.File   // as long as it is not retired
	losses []string   // since the last epoch, for people
	did    activity

	advice   []string            // those of losses that name no file
	closes   *closeEvents        // nil until a file is watched
	deferred map[fileID]bool     // files of the epoch that are noted at their first write
	unlogged map[fileID]bool     // see spareLog
	appended map[fileID]appended // since other jobs were told
	log      *os.File            // this process's writtenLog
	logged   map[string]bool     // what is in it

	cloneless bool // the file system cannot share blocks between files
	clones    bool // it was seen to share blocks

	quota limits
	inUse atomic.Bool // programs run, as far as this process has seen
	claim string      // link name of the last Back's claim, until Flush; guarded by Journal.mu
	added tally
	met   atomic.Int32 // calls of meetAppenders for a new file

	easing      sync.Mutex // guards below; taken before mu
	measured    *measured  // nil while there is plenty of room
	unseenBytes int64      // kept while a quota would not have been seen
}

// limits are those of a *quota.Quota.
type limits interface {
	Find()
	Left() (quota.Room, error)
}

// cover finds the volumes of the directories, and a place in each.
func (j *Journal) cover() error {
	dirs := slices.Clone(j.cfg.Dirs)
	slices.Sort(dirs)
	for _, name := range dirs {
		r, err := j.cfg.openRoot(name)
		if err != nil {
			return fmt.Errorf("journal: %s: %w", name, err)
		}
		err = tellsApart(r)
		logOnly := errors.Is(err, errOverlay) && (j.cfg.LogOverlays || j.found)
		if err != nil && !logOnly {
			r.close()
			return fmt.Errorf("journal: %s: %w", name, err)
		}
		i := slices.IndexFunc(j.volumes, func(v *volume) bool { return v.mount == r.mount })
		if i < 0 {
			i = len(j.volumes)
			j.volumes = append(j.volumes, &volume{j: j, mount: r.mount, place: folder{fd: -1}, logOnly: logOnly})
		}
		v := j.volumes[i]
		if slices.ContainsFunc(v.roots, func(o folder) bool { return below(r.path, o.path) }) {
			r.close()
			continue
		}
		if v.roots = append(v.roots, r); logOnly {
			v.shared = append(v.shared, fmt.Sprintf("files in %s are rolled back only as far as files outside of the job's directories: %v", name, err))
		}
	}
	for _, v := range j.volumes {
		if err := v.settle(); err != nil {
			return fmt.Errorf("journal: %s: no place for a journal: %w", v.roots[0].path, err)
		}
		if err := v.share(); err != nil {
			return fmt.Errorf("journal: %s: %w", v.roots[0].path, err)
		}
		v.shared = append(v.shared, v.untried()...)
		f, err := look(v.place.fd, "") // its owner is the user that the file server maps us to
		if err != nil {
			return fmt.Errorf("journal: %s: %w", v.place.path, err)
		}
		if v.did.claims, err = v.links(claimed); err != nil {
			return fmt.Errorf("journal: %s: %w", v.place.path, err)
		}
		v.quota = quota.New(v.roots[0].fd, mountOf(v.mount), f.st.Uid, f.st.Gid)
	}
	return nil
}

// settle finds the place that another node made, or makes it: beside the first directory, so that
// programs can remove the directory, or else inside it.
func (v *volume) settle() error {
	name := PlacePrefix + v.j.cfg.Key
	beside, err := openFolder(unix.AT_FDCWD, path.Dir(v.roots[0].path))
	if err != nil { // that was renamed, too
		beside, err = openFolder(v.roots[0].fd, "..")
	}
	if err != nil {
		return err
	}
	defer beside.close()
	parents := []folder{beside, v.roots[0]}
	if beside.mount != v.mount || beside.id == v.roots[0].id {
		parents = parents[1:]
	}
	for _, make := range []bool{false, true} {
		if make && v.j.found {
			break
		}
		for _, p := range parents {
			if make {
				if err = v.j.disk.mkdir(p.fd, name); err != nil {
					continue
				}
			}
			if v.place, err = openFolder(p.fd, name); err == nil {
				return v.furnish()
			}
		}
	}
	return err
}

func isRemote(place folder) bool { return !filesys.KindOf(place.fd).Local() }

func (j *Journal) hasRemote() bool {
	return slices.ContainsFunc(j.volumes, func(v *volume) bool { return v.remote })
}

func (v *volume) furnish() error {
	if err := v.markVersion(); err != nil {
		return err
	}
	v.remote = isRemote(v.place)
	for _, sub := range []string{"trash", gone} {
		if err := v.j.disk.mkdir(v.place.fd, sub); err != nil {
			return err
		}
	}
	text, err := v.j.disk.create(v.place.fd, "README", 0)
	if err != nil {
		return err
	}
	_, err = text.WriteString(readme)
	if err = errors.Join(err, text.Close(), v.openCounter()); err != nil {
		return err
	}
	return v.j.disk.touch(v.place.fd, playing)
}

// volume returns where the journal of a name is, nil when the name is not covered.
func (j *Journal) volume(s *spot) *volume {
	if _, log := j.movedLogs.Load(s.path()); log || job.Exempt(s.path(), j.cfg.Exempt) {
		return nil
	}
	for _, v := range j.volumes {
		if v.mount == s.dir.mount && (v.covers(s.path()) || below(s.path(), v.place.path)) {
			return v
		}
	}
	return nil
}

// concerns reports whether a path leads to what is covered, or into a journal.
func (j *Journal) concerns(p string) bool {
	return slices.ContainsFunc(j.volumes, func(v *volume) bool { return v.covers(p) || below(p, v.place.path) })
}

// covers reports whether a path leads into a covered directory: by the name that it had at
// first, or where it was moved.
func (v *volume) covers(p string) bool {
	if v.logOnly {
		return false
	}
	for _, r := range v.roots {
		if below(p, r.path) {
			return true
		}
	}
	for _, r := range v.roots {
		if now, err := pathOf(r.fd); err == nil && below(p, now) {
			return true
		}
	}
	return false
}

// epochs lists the epochs that have a journal, oldest first.
func (v *volume) epochs() ([]job.Epoch, error) {
	names, err := list(v.place.fd, "")
	if err != nil {
		return nil, err
	}
	var all []job.Epoch
	for _, n := range names {
		if e, ok := epochNamed(n); ok {
			all = append(all, e)
		}
	}
	slices.Sort(all)
	return all, nil
}

func epochName(e job.Epoch) string { return fmt.Sprintf("epoch-%d", e) }

// epochNamed is the inverse of epochName.
func epochNamed(name string) (job.Epoch, bool) {
	number, ok := strings.CutPrefix(name, "epoch-")
	e, err := strconv.ParseUint(number, 10, 64)
	return job.Epoch(e), ok && err == nil
}

func (v *volume) has(e job.Epoch) bool {
	all, err := v.epochs()
	return err == nil && slices.Contains(all, e)
}

// begin makes the journal of an epoch, unless another node did.
func (v *volume) begin(ctx context.Context, n job.Epoch) error {
	v.forget()
	v.deferred = nil
	if f, err := look(v.place.fd, ""); err != nil || f.st.Nlink == 0 {
		old := v.place
		if err := v.settle(); err != nil { // somebody removed it
			v.place.close()
			v.place = old // still identifies files that are not the program's own
			return err
		}
		old.close()
	}
	names, err := list(v.place.fd, "")
	if err == nil && slices.Contains(names, stopDir) {
		err = v.dropStop()
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		// The claims stay, for nodes that missed them.
		if strings.HasPrefix(name, claimed) && strings.HasSuffix(name, played) || strings.HasPrefix(name, recheck) || name == outsideStop {
			_ = v.j.disk.unlink(v.place.fd, name)
		}
	}
	all, err := v.epochs()
	if err == nil && (len(all) == 0 || all[len(all)-1] != n) { // else another node was quicker
		err = v.start(ctx, n)
	}
	if err == nil {
		_, err = v.newest()
	}
	return err
}

// start makes the journal, under the lock of the epoch before.
func (v *volume) start(ctx context.Context, n job.Epoch) error {
	lock, err := v.takeLock(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }()
	all, err := v.epochs()
	if err != nil {
		return err
	}
	if len(all) > 0 && all[len(all)-1] >= n {
		if all[len(all)-1] > n {
			return errLate
		}
		return nil
	}
	if err := v.forgetVoid(n); err != nil {
		return err
	}
	if err := errors.Join(v.isOver(), v.withRoom(func() error { return v.make(n) }), v.raise(n)); err != nil {
		return err
	}
	return v.retire(lock)
}

// forgetVoid discards what is left of journals that were given up before epoch n.
//
// Expected errors: errVoid, when the journal of n was given up.
func (v *volume) forgetVoid(n job.Epoch) error {
	names, err := list(v.place.fd, "")
	if slices.Contains(names, voidName(n)) {
		return errVoid
	}
	for _, name := range names {
		if isVoid(name) {
			_ = v.discard(v.place.fd, name) // or with the next epoch
		}
	}
	return err
}

var errLate = errors.New("a later epoch has begun")

// forget closes the journal of the newest epoch. The next change checks which epoch is the newest.
func (v *volume) forget() {
	if v.e != nil {
		v.e.unwatchAll()
		v.e.close()
	} else if v.lock != nil {
		_ = v.lock.Close()
	}
	v.e, v.known, v.lock, v.unlogged = nil, false, nil, nil
}

// newest returns the journal in which changes are noted, nil when there is none.
func (v *volume) newest() (*epoch, error) {
	if v.known {
		return v.e, nil
	}
	lock, err := v.openLock() // before the epochs are listed
	if err != nil {
		return nil, err
	}
	all, err := v.epochs()
	if err == nil && len(all) > 0 {
		v.e, err = v.open(all[len(all)-1])
	}
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	if v.e != nil {
		v.e.lock = lock
	}
	v.known, v.lock = true, lock
	return v.e, nil
}

// drop removes the journals of some epochs.
func (v *volume) drop(old func(job.Epoch) bool) error {
	all, err := v.epochs()
	if err != nil {
		return err
	}
	for _, e := range all {
		if old(e) {
			err = errors.Join(err, v.discard(v.place.fd, epochName(e)))
		}
	}
	return errors.Join(err, v.dropOutside(old))
}

// discard takes a file or directory away at once, to be removed when there is time.
func (v *volume) discard(dir int, name string) error {
	err := v.j.disk.rename(dir, name, v.place.fd, path.Join("trash", rand.Text()), 0)
	if vanished(err) { // another node did
		return nil
	}
	return err
}

// sweep removes in the background what was discarded.
func (j *Journal) sweep() {
	for _, v := range j.volumes {
		names, _ := list(v.place.fd, "trash")
		if len(names) == 0 {
			continue
		}
		j.wg.Go(func() {
			for _, n := range names {
				_ = j.disk.removeAll(v.place.fd, path.Join("trash", n)) // the next sweep finds it again
			}
		})
	}
}

// lost returns what could not be kept since the last call.
func (v *volume) lost() []string {
	l := v.losses
	v.losses = nil
	return l
}
