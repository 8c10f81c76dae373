package journal

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/gate"
	"github.com/lampause/lampause/journal/internal/records"
)

// epoch is the journal of an epoch: the state of names and files at that time, saved before their
// first change. DESIGN.md explains the records. It is safe for concurrent use.
type epoch struct {
	v     *volume
	n     job.Epoch
	dir   folder
	table *records.Table
	users atomic.Int32

	watcher    *access.Watcher         // while changes are recorded here
	evidence   func() *access.Evidence // as of its first use, for Pending
	heldCaches func() map[string]bool  // at this epoch and those before; see listHeldCaches
	untracked  atomic.Bool
	copied     atomic.Int64 // bytes of files that may not be written to; see mayCopy and costOfCopy

	mu      sync.Mutex
	dirs    map[fileID]bool   // that were entered: made after the epoch?
	missed  map[fileID]int    // how often a directory was not where this node took it to be
	visited map[gate.Key]bool // names that other nodes know this one to use
	lost    map[fileID]bool   // as in losses, for which there may be no room
	parts   map[fileID]*parts // of files whose writes are announced
	saving  map[fileID]*sync.Mutex

	outside outsideRecorder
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

// lastName is the text in unlinked of a file that had no other name, and that playback can recreate.
const lastName = "last"

// frequent are the kinds that nearly every call makes.
func frequent() []string { return []string{names, inodes, made, unlinked, chmods} }

func kinds() []string {
	return append(frequent(), xattrs, tops, contents, blocks, files, losses, copying, samples, again, accesses, holdings, shared, sessions)
}

// make creates the journal of an epoch. It becomes visible only when it is complete.
func (v *volume) make(n job.Epoch) (err error) {
	d, tmp := v.j.disk, "making-"+rand.Text()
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

// open returns the journal of an epoch, which all users in this process share until forget. The caller closes it.
func (v *volume) open(n job.Epoch) (*epoch, error) {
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

func (v *volume) load(n job.Epoch) (_ *epoch, err error) {
	e := &epoch{
		v: v, n: n, dirs: map[fileID]bool{}, missed: map[fileID]int{}, visited: map[gate.Key]bool{}, lost: map[fileID]bool{},
		parts: map[fileID]*parts{}, saving: map[fileID]*sync.Mutex{},
	}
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
		if err := v.j.disk.mkdir(e.dir.fd, sub); err != nil && (sub != sessions || !isFull(err)) {
			e.dir.close()
			return nil, err
		}
	}
	do := func(op string, change func() error) error { return v.j.disk.do(op, change) }
	if e.table, err = records.Open(records.Config{Dir: e.dir.fd, Remote: v.remote, Logged: frequent(), Do: do}); err != nil {
		e.dir.close()
		return nil, err
	}
	e.evidence = sync.OnceValue(func() *access.Evidence {
		evidence, _ := readSessions(e.dir.fd, ".") // then no file was only read
		return evidence
	})
	e.heldCaches = sync.OnceValue(func() map[string]bool { return readPaths(v, 0, heldPrefix) })
	e.users.Store(1)
	return e, nil
}

// close releases the journal.
func (e *epoch) close() {
	if e.users.Add(-1) > 0 {
		return
	}
	for id := range e.parts {
		e.forgetParts(id)
	}
	if e.watcher != nil {
		e.watcher.Close()
	}
	e.outside.close()
	e.table.Close()
	e.dir.close()
}

// prepare makes the journal ready for the records of this process.
func (e *epoch) prepare() error {
	v := e.v
	e.watcher = v.newWatcher(e)
	if err := v.j.disk.unlink(e.dir.fd, tracked); err != nil && !vanished(err) { // accesses will lack ours
		return err
	}
	switch {
	case v.j.found:
		return nil
	case !v.alone || v.format == 1:
		return v.withRoom(e.table.UseLinks)
	}
	leftover, _ := e.table.UseLog() // else the links do
	for _, kind := range frequent() {
		if leftover {
			if err := errors.Join(v.discard(e.dir.fd, kind), v.j.disk.mkdir(e.dir.fd, kind)); err != nil {
				return err
			}
		}
	}
	return nil
}

// isGone reports whether somebody has removed the journal, or given it up.
func (e *epoch) isGone() bool {
	st, err := fresh(e.dir.fd, files)
	return err != nil || st.Nlink == 0
}

// record joins the parts of a record's key.
func record(kind string, id fileID) string { return kind + "/" + string(id) }

func nameRecord(kind string, dir fileID, name string) string {
	return kind + "/" + string(dir) + "/" + veil(name)
}

// digest returns a file name that stands for a text.
func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return string(handleID(sum[:]))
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
func (e *epoch) has(key string) bool {
	_, ok, _ := e.table.Get(key)
	return ok
}

// note makes a record, unless there is one.
func (e *epoch) note(key, text string) error {
	first, err := e.table.Put(key, text)
	if first {
		e.v.space.added.add(0, 1)
		err = e.table.Commit()
	}
	return err
}

// publish gives a finished draft its key. The first one counts: after it the original may have changed.
func (e *epoch) publish(draft, key string) error {
	d := e.v.j.disk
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
func (e *epoch) draft() (*os.File, string, error) {
	name := copying + "/" + rand.Text()
	f, err := e.v.j.disk.create(e.dir.fd, name, unix.O_EXCL)
	return f, name, err
}

// attributes are what the kernel keeps of a file, apart from its contents.
type attributes struct {
	mode     uint32
	uid, gid uint32
	size     int64
	mtime    unix.Timespec
	xattrs   bool

	ino   uint64 // 0 before format 3
	ctime int64  // in nanoseconds; 0 if somebody else has changed the file since
}

func (a attributes) is(kind uint32) bool { return a.mode&unix.S_IFMT == kind }

// String is short enough for a symbolic link that takes no block of the disk.
func (a attributes) String() string {
	if a.ino != 0 {
		return a.formatCompact()
	}
	b := strconv.AppendUint(make([]byte, 0, 64), uint64(a.mode), 8)
	for _, n := range []int64{int64(a.uid), int64(a.gid), a.size, a.mtime.Sec} {
		b = strconv.AppendInt(append(b, ' '), n, 10)
	}
	if b = strconv.AppendInt(append(b, '.'), a.mtime.Nsec, 10); a.xattrs {
		b = append(b, " x"...)
	}
	return string(b)
}

// formatCompact returns the record of format 3: eight numbers in base 36, each after a colon.
func (a attributes) formatCompact() string {
	b := make([]byte, 0, 80)
	for _, n := range [...]int64{int64(a.mode), int64(a.uid), int64(a.gid), a.size, a.mtime.Sec, a.mtime.Nsec, int64(a.ino), a.ctime - a.mtime.Nano()} {
		b = strconv.AppendInt(append(b, ':'), n, 36)
	}
	if a.xattrs {
		b = append(b, " x"...)
	}
	return string(b)
}

// parseCompact reverses formatCompact. The caller checks the result.
func parseCompact(s string) attributes {
	var n [8]int64
	for i, field := range strings.SplitN(strings.TrimSuffix(s[1:], " x"), ":", len(n)) {
		n[i], _ = strconv.ParseInt(field, 36, 64)
	}
	mtime := unix.Timespec{Sec: n[4], Nsec: n[5]}
	return attributes{mode: uint32(n[0]), uid: uint32(n[1]), gid: uint32(n[2]), size: n[3], mtime: mtime, ino: uint64(n[6]), ctime: n[7] + mtime.Nano()}
}

var errRecord = errors.New("not a record of a file")

func parseAttributes(s string) (attributes, error) {
	var a attributes
	if strings.HasPrefix(s, ":") {
		a = parseCompact(s)
	} else {
		_, _ = fmt.Sscanf(s, "%o %d %d %d %d.%d", &a.mode, &a.uid, &a.gid, &a.size, &a.mtime.Sec, &a.mtime.Nsec)
	}
	a.xattrs = strings.HasSuffix(s, " x")
	if a.String() != s {
		return attributes{}, fmt.Errorf("%q: %w", s, errRecord)
	}
	return a, nil
}

// attributes returns the record of a file.
func (e *epoch) attributes(id fileID) (attributes, error) {
	get := e.table.Get
	if e.v.remote { // another node may have noted them again
		get = e.table.Reread
	}
	text, ok, err := get(record(inodes, id))
	if err == nil && !ok {
		err = unix.ENOENT
	}
	if err != nil {
		return attributes{}, err
	}
	return parseAttributes(text)
}
