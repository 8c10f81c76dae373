package journal

import (
	"crypto/rand"
	"errors"
	"os"
	"path"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/gate"
	"github.com/lampause/lampause/journal/internal/records"
)

// diskEpoch is the journal of an epoch: the state of names and files at that time, saved before their
// first change. DESIGN.md explains the records. It is safe for concurrent use.
type diskEpoch struct {
	v     *diskVolume
	n     job.Epoch
	dir   folder
	table *records.Table
	users atomic.Int32

	evidence  func() *access.Evidence // as of its first use, for onlyRead
	untracked atomic.Bool
	copied    atomic.Int64 // bytes of files that may not be written to

	mu     sync.Mutex
	lost   map[fileID]bool // as in losses, for which there may be no room
	saving map[fileID]*sync.Mutex
}

// mostCached bounds each cache of an epoch, for programs with millions of files.
const mostCached = 1 << 17

// The kinds of records, which are directories of a journal.
const (
	names    = "names"    // DIRECTORY/NAME (veiled): the ID of what the name led to
	inodes   = "inodes"   // ID: mode, owner, length and times
	made     = "made"     // DIRECTORY/NAME (veiled): made by the job in a directory that is new itself
	unlinked = "unlinked" // ID: the job took a name from the file, which need not be in files
	chmods   = "chmods"   // ID: the job may have changed its mode, owner or extended attributes

	tops     = "tops"     // ID: the path of a directory whose parent has no record
	losses   = "losses"   // ID: a text for people: what could not be kept
	samples  = "samples"  // ID: checksums of parts of a file that was too large to be copied
	again    = "again"    // ID: the ID of the file that was made in its place
	holdings = "holdings" // ID: how the job had the file open for writing at the epoch
	shared   = "shared"   // ID: the path of a file that somebody else has written to, too
	accesses = "accesses" // ID: in format 1 the access.State of a file; later marks one that the job appends to

	xattrs   = "xattrs"   // ID: a file with the extended attributes, where there are any
	contents = "contents" // ID: copy of what was in the file
	blocks   = "blocks"   // ID: the blocks of a large file that were changed
	files    = "files"    // ID: the file itself, after its last name went
	copying  = "copying"  // copies that are being made, and their locks
	sessions = "sessions" // a log of package access for each process
)

// frequent are the kinds that nearly every call makes.
func frequent() []string { return []string{names, inodes, made, unlinked, chmods} }

func kinds() []string {
	return append(frequent(), xattrs, tops, contents, blocks, files, losses, copying, samples, again, accesses, holdings, shared, sessions)
}

// make creates the journal of an epoch. It becomes visible only when it is complete.
func (v *diskVolume) make(n job.Epoch) (err error) {
	d, tmp := v.disk, "making-"+rand.Text()
	defer func() {
		if err != nil { // programs may need the room
			_ = d.removeAll(v.place.fd, tmp)
		}
	}()
	for _, sub := range append([]string{""}, kinds()...) {
		if err := d.mkdir(v.place.fd, path.Join(tmp, sub)); err != nil {
			return err
		}
	}
	err = d.touch(v.place.fd, path.Join(tmp, whole))
	if err == nil && v.format > 1 {
		err = d.symlink("-", v.place.fd, path.Join(tmp, watched))
	}
	if err == nil {
		err = d.rename(v.place.fd, tmp, v.place.fd, epochName(n), 0)
	}
	return err
}

// open returns the journal of an epoch, which all users in this process share until closeEpochs. The caller closes it.
func (v *diskVolume) open(n job.Epoch) (*diskEpoch, error) {
	v.opening.Lock()
	defer v.opening.Unlock()
	e := v.opened[n]
	if e == nil {
		var err error
		if e, err = v.load(n); err != nil {
			return nil, err
		}
		v.opened[n] = e
	}
	e.users.Add(1)
	return e, nil
}

// closeEpochs makes later users read the journals anew. Each journal stays open until its last user closes it.
func (v *diskVolume) closeEpochs() {
	v.opening.Lock()
	defer v.opening.Unlock()
	for _, e := range v.opened {
		e.close()
	}
	clear(v.opened)
}

func (v *diskVolume) load(n job.Epoch) (_ *diskEpoch, err error) {
	e := &diskEpoch{v: v, n: n, lost: map[fileID]bool{}, saving: map[fileID]*sync.Mutex{}}
	if v.remote { // this node may have cached a replaced directory
		askAgain(v.place.fd, epochName(n))
	}
	if e.dir, err = v.place.open(epochName(n)); err != nil {
		return nil, err
	}
	if v.remote {
		_, _ = fresh(e.dir.fd, "")
	}
	for _, sub := range []string{files, copying, samples, blocks, sessions, accesses} { // a player may have been killed midway, or knew fewer kinds
		if v.remote {
			askAgain(e.dir.fd, sub)
		}
		if err := v.disk.mkdir(e.dir.fd, sub); err != nil && (sub != sessions || !isFull(err)) {
			e.dir.close()
			return nil, err
		}
	}
	do := func(op string, change func() error) error { return v.disk.do(op, change) }
	if e.table, err = records.Open(records.Config{Dir: e.dir.fd, Remote: v.remote, Logged: frequent(), Do: do}); err != nil {
		e.dir.close()
		return nil, err
	}
	e.evidence = sync.OnceValue(func() *access.Evidence {
		evidence, _ := readSessions(e.dir.fd, ".") // then no file was only read
		return evidence
	})
	e.users.Store(1)
	return e, nil
}

// close releases the journal.
func (e *diskEpoch) close() {
	if e.users.Add(-1) > 0 {
		return
	}
	e.table.Close()
	e.dir.close()
}

// isGone reports whether somebody has removed the journal, or given it up.
func (e *diskEpoch) isGone() bool {
	st, err := fresh(e.dir.fd, files)
	return err != nil || st.Nlink == 0
}

// record joins the parts of a record's key.
func record(kind string, id fileID) string { return kind + "/" + string(id) }

// nameRecord returns the key of the record of a name in a directory.
func nameRecord(kind string, dir fileID, name string) string {
	return kind + "/" + string(dir) + "/" + veil(name)
}

// veil encodes a name so that find -name '*.dat' does not match the file's record. It preserves the
// length, which is limited, and is its own inverse.
func veil(name string) string {
	b := []byte(name)
	for i, c := range b {
		switch {
		case 'a' <= c && c <= 'z':
			b[i] = 'a' + (c-'a'+13)%26
		case 'A' <= c && c <= 'Z':
			b[i] = 'A' + (c-'A'+13)%26
		case '0' <= c && c <= '9':
			b[i] = '0' + (c-'0'+5)%10
		}
	}
	return string(b)
}

// has reports whether a record exists, whoever made it.
func (e *diskEpoch) has(key string) bool {
	_, ok, _ := e.table.Get(key)
	return ok
}

// note makes a record, unless there is one.
func (e *diskEpoch) note(key, text string) error {
	first, err := e.table.Put(key, text)
	if first {
		e.v.space.added.add(0, 1)
		err = e.table.Commit()
	}
	return err
}

// publish gives a finished draft its key. The first one counts: after it the original may have changed.
func (e *diskEpoch) publish(draft, key string) error {
	d := e.v.disk
	err := d.link(e.dir.fd, draft, e.dir.fd, key)
	if oneFileError(err) || errors.Is(err, unix.EOPNOTSUPP) { // no links on this file system
		if err = nil; !e.has(key) {
			return d.rename(e.dir.fd, draft, e.dir.fd, key, 0)
		}
	}
	if errors.Is(err, unix.EEXIST) {
		err = nil
	}
	return errors.Join(err, d.unlink(e.dir.fd, draft))
}

// draft creates a file that no other process writes to.
func (e *diskEpoch) draft() (*os.File, string, error) {
	name := copying + "/" + rand.Text()
	f, err := e.v.disk.create(e.dir.fd, name, unix.O_EXCL)
	return f, name, err
}

// contention returns the marks of the names that several nodes use in the epoch.
func (e *diskEpoch) contention() gate.Contention {
	return gate.Contention{Dir: gate.Dir{FD: e.dir.fd, Remote: e.v.remote}, Patience: e.v.patience}
}
