package store

import (
	"crypto/rand"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Volume is a file system, or a part of one between which and the rest files cannot be moved: a mount, or a quota
// tree. It has one place, the directory with the journals of its epochs.
type Volume struct {
	*Env

	Mount    int
	Roots    []vfs.Dir // the directories of Config.Dirs, where they were at first
	Followed []string  // the roots of other trees
	Aliases  sync.Map  // the mounts that show any of them
	Place    vfs.Dir   // the journals
	Peers    vfs.Dir
	Counter  *os.File // counter
	Format   uint64
	IDs      vfs.Identifier

	Remote  bool // a network file system, on which a node sees the changes of other nodes late
	Alone   bool // no other process records here
	LogOnly bool // see Config.LogOverlays

	Oldest job.Epoch // to which the job may return

	opening sync.Mutex
	opened  map[job.Epoch]*Epoch

	Report     Report
	Space      Space
	Neighbours Neighbours

	Cloneless atomic.Bool // the file system cannot share blocks between files
	clones    atomic.Bool // it was seen to share blocks
}

// NewVolume returns a volume that has no place yet.
func NewVolume(env *Env, mount int) *Volume {
	v := &Volume{Env: env, Mount: mount, Place: vfs.Dir{FD: -1}, Peers: vfs.Dir{FD: -1}, opened: map[job.Epoch]*Epoch{}}
	v.Report.v, v.Space.v, v.Neighbours.v = v, v, v
	return v
}

// Close closes the files and directories of the volume. It follows CloseEpochs.
func (v *Volume) Close() {
	_ = v.Counter.Close()
	for _, d := range append(v.Roots, v.Place, v.Peers) {
		d.Close()
	}
	v.Place.FD, v.Peers.FD, v.Roots = -1, -1, nil
}

// At returns a directory, or AT_FDCWD, from which files of the volume are looked up.
func (v *Volume) At(fd int) vfs.Dir { return vfs.Dir{FD: fd, IDs: v.IDs} }

// Epochs lists the epochs that have a journal, oldest first.
func (v *Volume) Epochs() ([]job.Epoch, error) {
	names, err := vfs.List(v.Place.FD, "")
	if err != nil {
		return nil, err
	}
	var all []job.Epoch
	for _, n := range names {
		if e, ok := EpochNamed(n); ok {
			all = append(all, e)
		}
	}
	slices.Sort(all)
	return all, nil
}

// EpochName returns the name of an epoch's directory in its place.
func EpochName(e job.Epoch) string { return fmt.Sprintf("epoch-%d", e) }

// EpochNamed is the inverse of EpochName.
func EpochNamed(name string) (job.Epoch, bool) {
	number, ok := strings.CutPrefix(name, "epoch-")
	e, err := strconv.ParseUint(number, 10, 64)
	return job.Epoch(e), ok && err == nil
}

// Has reports whether an epoch has a journal.
func (v *Volume) Has(e job.Epoch) bool {
	all, err := v.Epochs()
	return err == nil && slices.Contains(all, e)
}

// Discard takes a file or directory away at once, to be removed when there is time.
func (v *Volume) Discard(dir int, name string) error {
	err := v.Disk.Rename(dir, name, v.Place.FD, path.Join("trash", rand.Text()), 0)
	if vfs.Vanished(err) { // another node did
		return nil
	}
	return err
}

// Links lists the links with a prefix. Journals that were removed have none.
func (v *Volume) Links(prefix string) ([]string, error) {
	all, err := vfs.List(v.Place.FD, "")
	if vfs.Vanished(err) {
		return nil, nil
	}
	return slices.DeleteFunc(all, func(n string) bool { return !strings.HasPrefix(n, prefix) || strings.HasSuffix(n, PlayedSuffix) }), err
}

// OpenFile opens or creates a file beside the journals. Another node may have replaced the file,
// which this node would otherwise not see for some time.
func (v *Volume) OpenFile(name string) (*os.File, error) {
	if v.Remote {
		_, _ = vfs.StatFresh(v.Place.FD, "")
	}
	return v.Disk.Create(v.Place.FD, name, 0)
}
