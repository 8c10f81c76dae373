package journal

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
)

// diskVolume is a file system, or a part of one between which and the rest files cannot be moved: a mount, or a quota
// tree. It has one place, the directory with the journals of its epochs.
type diskVolume struct {
	*environment

	mount    int
	roots    []folder // the directories of Config.Dirs, where they were at first
	followed []string // the roots of other trees
	aliases  sync.Map // the mounts that show any of them
	place    folder   // the journals
	peers    folder
	count    *os.File // counter
	format   uint64
	ids      identifier

	remote  bool // a network file system, on which a node sees the changes of other nodes late
	alone   bool // no other process records here
	logOnly bool // see Config.LogOverlays

	oldest job.Epoch // to which the job may return

	opening sync.Mutex
	opened  map[job.Epoch]*diskEpoch

	report     lossReport
	space      space
	neighbours neighbours

	cloneless atomic.Bool // the file system cannot share blocks between files
	clones    atomic.Bool // it was seen to share blocks
}

// newDiskVolume returns a volume that has no place yet.
func newDiskVolume(env *environment, mount int) *diskVolume {
	v := &diskVolume{environment: env, mount: mount, place: folder{fd: -1}, peers: folder{fd: -1}, opened: map[job.Epoch]*diskEpoch{}}
	v.report.v, v.space.v, v.neighbours.v = v, v, v
	return v
}

// release closes the files and directories of the volume. It follows closeEpochs.
func (v *diskVolume) release() {
	_ = v.count.Close()
	for _, d := range append(v.roots, v.place, v.peers) {
		d.close()
	}
	v.place.fd, v.peers.fd, v.roots = -1, -1, nil
}

// at returns a directory, or AT_FDCWD, from which files of the volume are looked up.
func (v *diskVolume) at(fd int) folder { return folder{fd: fd, ids: v.ids} }

// epochs lists the epochs that have a journal, oldest first.
func (v *diskVolume) epochs() ([]job.Epoch, error) {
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

// epochName returns the name of an epoch's directory in its place.
func epochName(e job.Epoch) string { return fmt.Sprintf("epoch-%d", e) }

// epochNamed is the inverse of epochName.
func epochNamed(name string) (job.Epoch, bool) {
	number, ok := strings.CutPrefix(name, "epoch-")
	e, err := strconv.ParseUint(number, 10, 64)
	return job.Epoch(e), ok && err == nil
}

// has reports whether an epoch has a journal.
func (v *diskVolume) has(e job.Epoch) bool {
	all, err := v.epochs()
	return err == nil && slices.Contains(all, e)
}

// discard takes a file or directory away at once, to be removed when there is time.
func (v *diskVolume) discard(dir int, name string) error {
	err := v.disk.rename(dir, name, v.place.fd, path.Join("trash", rand.Text()), 0)
	if vanished(err) { // another node did
		return nil
	}
	return err
}

// links lists the links with a prefix. Journals that were removed have none.
func (v *diskVolume) links(prefix string) ([]string, error) {
	all, err := list(v.place.fd, "")
	if vanished(err) {
		return nil, nil
	}
	return slices.DeleteFunc(all, func(n string) bool { return !strings.HasPrefix(n, prefix) || strings.HasSuffix(n, played) }), err
}

// holds counts the names that a file has in the journals.
func (v *diskVolume) holds(id fileID) int {
	n := 0
	all, _ := v.epochs()
	for _, e := range all {
		if got, _, err := v.place.identify(path.Join(epochName(e), files, string(id))); err == nil && got == id {
			n++
		}
	}
	return n
}

// openFile opens or creates a file beside the journals. Another node may have replaced the file,
// which this node would otherwise not see for some time.
func (v *diskVolume) openFile(name string) (*os.File, error) {
	if v.remote {
		_, _ = fresh(v.place.fd, "")
	}
	return v.disk.create(v.place.fd, name, 0)
}
