package store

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
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Epoch is the journal of an epoch: the state of names and files at that time, saved before their
// first change. DESIGN.md explains the records. It is safe for concurrent use.
type Epoch struct {
	Volume *Volume
	N      job.Epoch
	Dir    vfs.Dir
	Table  *records.Table
	users  atomic.Int32

	evidence  func() *access.Evidence // as of its first use, for OnlyRead
	untracked atomic.Bool
	Copied    atomic.Int64 // bytes of files that may not be written to

	mu     sync.Mutex
	lost   map[vfs.ID]bool // as in losses, for which there may be no room
	saving map[vfs.ID]*sync.Mutex
}

// MostCached bounds each cache of an epoch, for programs with millions of files.
const MostCached = 1 << 17

// The kinds of records, which are directories of a journal.
const (
	Names    = "names"    // DIRECTORY/NAME (veiled): the ID of what the name led to
	Inodes   = "inodes"   // ID: mode, owner, length and times
	Made     = "made"     // DIRECTORY/NAME (veiled): made by the job in a directory that is new itself
	Unlinked = "unlinked" // ID: the job took a name from the file, which need not be in files
	Chmods   = "chmods"   // ID: the job may have changed its mode, owner or extended attributes

	Tops     = "tops"     // ID: the path of a directory whose parent has no record
	Losses   = "losses"   // ID: a text for people: what could not be kept
	Samples  = "samples"  // ID: checksums of parts of a file that was too large to be copied, or of a directory's entries
	again    = "again"    // ID: the ID of the file that was made in its place
	Holdings = "holdings" // ID: how the job had the file open for writing at the epoch
	Shared   = "shared"   // ID: the path of a file that somebody else has written to, too
	Accesses = "accesses" // ID: in format 1 the access.State of a file; later marks one that the job appends to

	xattrs   = "xattrs"   // ID: a file with the extended attributes, where there are any
	Contents = "contents" // ID: copy of what was in the file
	Blocks   = "blocks"   // ID: the blocks of a large file that were changed
	Files    = "files"    // ID: the file itself, after its last name went
	Copying  = "copying"  // copies that are being made, and their locks
	Sessions = "sessions" // a log of package access for each process
)

// Frequent are the kinds that nearly every call makes.
func Frequent() []string { return []string{Names, Inodes, Made, Unlinked, Chmods} }

func kinds() []string {
	return append(Frequent(), xattrs, Tops, Contents, Blocks, Files, Losses, Copying, Samples, again, Accesses, Holdings, Shared, Sessions)
}

// MakeEpoch creates the journal of an epoch. It becomes visible only when it is complete.
func (v *Volume) MakeEpoch(n job.Epoch) (err error) {
	d, tmp := v.Disk, "making-"+rand.Text()
	defer func() {
		if err != nil { // programs may need the room
			_ = d.RemoveAll(v.Place.FD, tmp)
		}
	}()
	for _, sub := range append([]string{""}, kinds()...) {
		if err := d.Mkdir(v.Place.FD, path.Join(tmp, sub)); err != nil {
			return err
		}
	}
	err = d.Touch(v.Place.FD, path.Join(tmp, Whole))
	if err == nil && v.Format > 1 {
		err = d.Symlink("-", v.Place.FD, path.Join(tmp, Watched))
	}
	if err == nil {
		err = d.Rename(v.Place.FD, tmp, v.Place.FD, EpochName(n), 0)
	}
	return err
}

// Open returns the journal of an epoch, which all users in this process share until CloseEpochs. The caller closes it.
func (v *Volume) Open(n job.Epoch) (*Epoch, error) {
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

// CloseEpochs makes later users read the journals anew. Each journal stays open until its last user closes it.
func (v *Volume) CloseEpochs() {
	v.opening.Lock()
	defer v.opening.Unlock()
	for _, e := range v.opened {
		e.Close()
	}
	clear(v.opened)
}

func (v *Volume) load(n job.Epoch) (_ *Epoch, err error) {
	e := &Epoch{Volume: v, N: n, lost: map[vfs.ID]bool{}, saving: map[vfs.ID]*sync.Mutex{}}
	if v.Remote { // this node may have cached a replaced directory
		vfs.AskAgain(v.Place.FD, EpochName(n))
	}
	if e.Dir, err = v.Place.Open(EpochName(n)); err != nil {
		return nil, err
	}
	if v.Remote {
		_, _ = vfs.StatFresh(e.Dir.FD, "")
	}
	for _, sub := range []string{Files, Copying, Samples, Blocks, Sessions, Accesses} { // a player may have been killed midway, or knew fewer kinds
		if v.Remote {
			vfs.AskAgain(e.Dir.FD, sub)
		}
		if err := v.Disk.Mkdir(e.Dir.FD, sub); err != nil && (sub != Sessions || !vfs.IsFull(err)) {
			e.Dir.Close()
			return nil, err
		}
	}
	do := func(op string, change func() error) error { return v.Disk.Do(op, change) }
	if e.Table, err = records.Open(records.Config{Dir: e.Dir.FD, Remote: v.Remote, Logged: Frequent(), Do: do}); err != nil {
		e.Dir.Close()
		return nil, err
	}
	e.evidence = sync.OnceValue(func() *access.Evidence {
		evidence, _ := ReadSessions(e.Dir.FD, ".") // then no file was only read
		return evidence
	})
	e.users.Store(1)
	return e, nil
}

// Close releases the journal.
func (e *Epoch) Close() {
	if e.users.Add(-1) > 0 {
		return
	}
	e.Table.Close()
	e.Dir.Close()
}

// IsGone reports whether somebody has removed the journal, or given it up.
func (e *Epoch) IsGone() bool {
	st, err := vfs.StatFresh(e.Dir.FD, Files)
	return err != nil || st.Nlink == 0
}

// Record joins the parts of a record's key.
func Record(kind string, id vfs.ID) string { return kind + "/" + string(id) }

// NameRecord returns the key of the record of a name in a directory.
func NameRecord(kind string, dir vfs.ID, name string) string {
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

// Has reports whether a record exists, whoever made it.
func (e *Epoch) Has(key string) bool {
	_, ok, _ := e.Table.Get(key)
	return ok
}

// Note makes a record, unless there is one.
func (e *Epoch) Note(key, text string) error {
	first, err := e.Table.Put(key, text)
	if first {
		e.Volume.Space.Added.Add(0, 1)
		err = e.Table.Commit()
	}
	return err
}

// publish gives a finished draft its key. The first one counts: after it the original may have changed.
func (e *Epoch) publish(draft, key string) error {
	d := e.Volume.Disk
	err := d.Link(e.Dir.FD, draft, e.Dir.FD, key)
	if vfs.OneFileError(err) || errors.Is(err, unix.EOPNOTSUPP) { // no links on this file system
		if err = nil; !e.Has(key) {
			return d.Rename(e.Dir.FD, draft, e.Dir.FD, key, 0)
		}
	}
	if errors.Is(err, unix.EEXIST) {
		err = nil
	}
	return errors.Join(err, d.Unlink(e.Dir.FD, draft))
}

// draft creates a file that no other process writes to.
func (e *Epoch) draft() (*os.File, string, error) {
	name := Copying + "/" + rand.Text()
	f, err := e.Volume.Disk.Create(e.Dir.FD, name, unix.O_EXCL)
	return f, name, err
}

// Contention returns the marks of the names that several nodes use in the epoch.
func (e *Epoch) Contention() gate.Contention {
	return gate.Contention{Dir: gate.Dir{FD: e.Dir.FD, Remote: e.Volume.Remote}, Patience: e.Volume.Patience}
}
