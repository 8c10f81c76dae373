package journal

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/unmapped"
	"github.com/lampause/lampause/job"
)

// epoch is the journal of an epoch: the state of names and files at that time, saved before their
// first change. DESIGN.md explains the records.
type epoch struct {
	v     *volume
	n     job.Epoch
	dir   folder
	lock  *os.File // the volume's lock, while changes are noted here
	users int
	held  bool // a node that seems to be lost has the lock

	// What is known to be noted, so that the file system is asked once. Guarded by v.mu.
	noted map[string]bool   // records that exist
	fresh map[fileID]bool   // directories: made after the epoch?
	parts map[fileID]*parts // of files whose writes are announced
	free  []freeName        // names that were noted in this call

	astray map[fileID]bool // directories that were not where this node took them to be

	outside map[string]*outsideTally // by path
	copied  int64                    // see mayCopy

	copiedOutside int64 // see reserveOutside
	contained     bool  // opContained is logged

	untracked bool                   // the file tracked is missing
	watches   map[fileID]*closeWatch // of the files that this node alone has open for writing
}

// The directories of a journal.
const (
	names    = "names"    // DIRECTORY/NAME (veiled): symlink to the ID of what the name led to
	inodes   = "inodes"   // ID: symlink to mode, owner, length and times
	xattrs   = "xattrs"   // ID: extended attributes, where there are any
	made     = "made"     // DIRECTORY/NAME (veiled): made by the job in a directory that is new itself
	tops     = "tops"     // ID: symlink to the path of a directory whose parent has no record
	contents = "contents" // ID: copy of what was in the file
	blocks   = "blocks"   // ID: the blocks of a large file that were changed
	files    = "files"    // ID: the file itself, after its last name went
	losses   = "losses"   // ID: symlink to a text for people: what could not be kept
	copying  = "copying"  // ID: a copy that is being made
	samples  = "samples"  // ID: symlink to checksums of parts of a file that was too large to be copied
	again    = "again"    // ID: symlink to the ID of the file that was made in its place
	accesses = "accesses" // ID: symlink to whether the job has the file open for writing, or how it left it
	holdings = "holdings" // ID: symlink to how the job had the file open for writing at the epoch
	shared   = "shared"   // ID: symlink to the path of a file that somebody else has written to, too
	unlinked = "unlinked" // ID: the job took a name from the file, which need not be in files
	chmods   = "chmods"   // ID: the job may have changed its mode, owner or extended attributes
)

func kinds() []string {
	return []string{names, inodes, xattrs, made, tops, contents, blocks, files, losses, copying, samples, again, accesses, holdings, shared, unlinked, chmods}
}

// make creates the journal of an epoch. It becomes visible only when it is complete.
func (v *volume) make(n job.Epoch) (err error) {
	d, tmp := v.j.disk, "making-"+rand.Text()
	defer func() {
		if isFull(err) { // programs need the room
			_ = d.removeAll(v.place.fd, tmp)
		}
	}()
	for _, sub := range append([]string{""}, kinds()...) {
		if err := d.mkdir(v.place.fd, path.Join(tmp, sub)); err != nil {
			return err
		}
	}
	err = d.touch(v.place.fd, path.Join(tmp, whole))
	if err == nil {
		err = d.symlink("-", v.place.fd, path.Join(tmp, tracked))
	}
	if err == nil {
		err = d.rename(v.place.fd, tmp, v.place.fd, epochName(n), 0)
	}
	return err
}

func (v *volume) open(n job.Epoch) (*epoch, error) {
	e := &epoch{v: v, n: n, noted: map[string]bool{}, fresh: map[fileID]bool{}, parts: map[fileID]*parts{}, astray: map[fileID]bool{}, users: 1}
	var err error
	if e.dir, err = openFolder(v.place.fd, epochName(n)); err != nil {
		return nil, err
	}
	if v.remote { // this node may have cached replaced directories, or the absence of a record
		for _, sub := range append([]string{""}, kinds()...) {
			_, _ = fresh(e.dir.fd, sub)
		}
	}
	for _, sub := range []string{files, copying, samples, blocks} { // a player may have been killed midway, or knew fewer kinds
		if err := v.j.disk.mkdir(e.dir.fd, sub); err != nil {
			e.close()
			return nil, err
		}
	}
	e.watches, e.untracked = map[fileID]*closeWatch{}, !e.has(tracked)
	return e, nil
}

// close releases the journal. If a copy into it is under way, the copier closes it later.
func (e *epoch) close() {
	if e.users--; e.users > 0 {
		return
	}
	e.dir.close()
	if e.lock != nil {
		_ = e.lock.Close()
	}
}

// record joins the parts of a record's name.
func record(kind string, id fileID) string { return kind + "/" + string(id) }

func nameRecord(dir fileID, name string) string { return names + "/" + string(dir) + "/" + veil(name) }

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
func (e *epoch) has(rec string) bool {
	if e.noted[rec] {
		return true
	}
	var st unix.Stat_t
	err := unix.Fstatat(e.dir.fd, rec, &st, unix.AT_SYMLINK_NOFOLLOW)
	if err != nil && e.v.remote { // this node may have cached the record's absence
		_, _ = fresh(e.dir.fd, path.Dir(rec))
		err = unix.Fstatat(e.dir.fd, rec, &st, unix.AT_SYMLINK_NOFOLLOW)
	}
	if err != nil {
		return false
	}
	e.remember(rec)
	return true
}

// remember caches that a record exists. The cache is bounded, for programs with millions of files.
func (e *epoch) remember(rec string) {
	if len(e.noted) >= 1<<17 {
		clear(e.noted)
	}
	e.noted[rec] = true
}

// note makes a record, unless there is one.
func (e *epoch) note(rec, text string) error {
	err := e.put(rec, text)
	if err != nil && err != unix.EEXIST {
		return err
	}
	e.v.added.add(0, 1)
	e.remember(rec)
	return nil
}

// isFresh reports whether a directory was made after the epoch: nothing in it has to be noted. An
// older directory that the job has touched since then has a record.
func (e *epoch) isFresh(d folder) (bool, error) {
	if f, ok := e.fresh[d.id]; ok {
		return f, nil
	}
	fresh := false
	if !e.has(record(inodes, d.id)) && e.v.covers(d.path) {
		p, err := openFolder(d.fd, "..")
		if err != nil {
			return false, err
		}
		defer p.close()
		if fresh = e.has(nameRecord(p.id, path.Base(d.path))); !fresh {
			if fresh, err = e.isFresh(p); err != nil {
				return false, err
			}
		}
	}
	if len(e.fresh) >= 1<<16 {
		clear(e.fresh)
	}
	e.fresh[d.id] = fresh
	return fresh, nil
}

// touch notes what a name leads to, and that file's attributes. Afterwards a file with a record is
// a file of the epoch, and a file without one is newer.
func (e *epoch) touch(d folder, name string) error {
	rec := nameRecord(d.id, name)
	if !e.fresh[d.id] && e.has(rec) {
		return nil
	}
	fresh, err := e.isFresh(d)
	if err != nil {
		return err
	}
	if fresh {
		return e.touchNew(d, name)
	}
	f, err := look(d.fd, name)
	if err == unix.ENAMETOOLONG || err == unix.EACCES {
		return nil // then nobody can change it
	}
	if err != nil {
		return err
	}
	if f.id != nothing {
		if err := e.noteFile(d, name, f); err != nil {
			return err
		}
	}
	if err := e.reach(d); err != nil {
		return err
	}
	if f.id == nothing {
		return e.noteFree(rec, d, name)
	}
	return e.note(rec, string(f.id))
}

// touchUnnamed notes the attributes of an open file, unless its only names are in journals.
func (e *epoch) touchUnnamed(d folder, _ string) error {
	f, err := look(d.fd, "")
	if err != nil || int(f.st.Nlink) <= e.v.holds(f.id) {
		return err
	}
	return e.noteFile(d, "", f)
}

// holds counts the names that a file has in the journals.
func (v *volume) holds(id fileID) int {
	n := 0
	all, _ := v.epochs()
	for _, e := range all {
		if got, _, err := identify(v.place.fd, path.Join(epochName(e), files, string(id))); err == nil && got == id {
			n++
		}
	}
	return n
}

// isLast reports whether removing one more name would lose a file for this epoch. A name in an
// older journal does not count, as that journal may be dropped. Nor does a second name on a network
// file system: it may be an NFS silly name.
func (e *epoch) isLast(f file) bool {
	if f.last() {
		return true
	}
	return !e.has(record(files, f.id)) && (e.v.remote || int(f.st.Nlink)-e.v.holds(f.id) <= 1)
}

// reach notes the path to a directory, so that playback finds it, and creates the directory for the
// records of its names.
func (e *epoch) reach(d folder) error {
	rec := record(names, d.id)
	if e.has(rec) {
		return nil
	}
	if err := e.reachUp(d); err != nil {
		return err
	}
	if err := e.v.j.disk.mkdir(e.dir.fd, rec); err != nil {
		return err
	}
	e.remember(rec)
	return nil
}

func (e *epoch) reachUp(d folder) error {
	p, err := openFolder(d.fd, "..")
	if err != nil {
		return err
	}
	defer p.close()
	if e.v.covers(p.path) {
		return e.touch(p, path.Base(d.path))
	}
	f, err := look(d.fd, "")
	if err != nil {
		return err
	}
	if err := e.noteFile(p, path.Base(d.path), f); err != nil {
		return err
	}
	return e.note(record(tops, d.id), d.path)
}

// noteFile notes the attributes of a file, not its contents.
func (e *epoch) noteFile(d folder, name string, f file) error {
	rec := record(inodes, f.id)
	if e.has(rec) {
		return nil
	}
	delete(e.parts, f.id) // it may have been outside until now
	if e.v.remote {
		var err error
		if f.st, err = fresh(d.fd, name); err != nil {
			return err
		}
	}
	a := attributes{
		mode: uint32(f.st.Mode), uid: f.st.Uid, gid: f.st.Gid, size: int64(f.st.Size),
		mtime: unix.Timespec{Sec: f.st.Mtime.Sec, Nsec: int64(f.st.Mtime.Nsec)},
	}
	a.uid, a.gid = unmapped.Owner(in(d.fd, name), a.uid, a.gid)
	var x map[string][]byte
	if !f.is(unix.S_IFLNK) {
		var err error
		if x, err = readXattrs(in(d.fd, name)); err != nil {
			return err
		}
	}
	if len(x) > 0 {
		a.xattrs = true
		if err := e.saveXattrs(record(xattrs, f.id), x); err != nil {
			return err
		}
	}
	return e.note(rec, a.String())
}

// attributes are what the kernel keeps of a file, apart from its contents.
type attributes struct {
	mode     uint32
	uid, gid uint32
	size     int64
	mtime    unix.Timespec
	xattrs   bool
}

func (a attributes) is(kind uint32) bool { return a.mode&unix.S_IFMT == kind }

// String is short enough for a symbolic link that takes no block of the disk.
func (a attributes) String() string {
	x := ""
	if a.xattrs {
		x = " x"
	}
	return fmt.Sprintf("%o %d %d %d %d.%d%s", a.mode, a.uid, a.gid, a.size, a.mtime.Sec, a.mtime.Nsec, x)
}

var errRecord = errors.New("not a record of a file")

func parseAttributes(s string) (attributes, error) {
	var a attributes
	var x string
	_, _ = fmt.Sscanf(s, "%o %d %d %d %d.%d %s", &a.mode, &a.uid, &a.gid, &a.size, &a.mtime.Sec, &a.mtime.Nsec, &x)
	a.xattrs = x == "x"
	if a.String() != s {
		return attributes{}, fmt.Errorf("%q: %w", s, errRecord)
	}
	return a, nil
}
