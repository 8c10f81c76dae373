package journal

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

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

// is reports whether the file is of a kind, such as S_IFREG.
func (a attributes) is(kind uint32) bool { return a.mode&unix.S_IFMT == kind }

// stamp returns the length and the time of last change.
func (a attributes) stamp() stamp { return stamp{Size: a.size, Mtime: a.mtime.Nano()} }

// with returns the attributes with another length and time.
func (a attributes) with(s stamp) attributes {
	a.size, a.mtime, a.ctime = s.Size, unix.NsecToTimespec(s.Mtime), 0
	return a
}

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

// errRecord says that a record is damaged.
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
func (e *diskEpoch) attributes(id fileID) (attributes, error) {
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

// draftXattrs returns the name of a draft with some attributes.
func (e *diskEpoch) draftXattrs(x map[string][]byte) (string, error) {
	f, name, err := e.draft()
	if err != nil {
		return "", err
	}
	return name, errors.Join(json.NewEncoder(f).Encode(x), f.Close())
}

// saveXattrs makes the record, unless there is one.
func (e *diskEpoch) saveXattrs(id fileID, x map[string][]byte) error {
	draft, err := e.draftXattrs(x)
	if err != nil {
		return err
	}
	return e.publish(draft, record(xattrs, id))
}

// replaceXattrs replaces the record in one step.
func (e *diskEpoch) replaceXattrs(id fileID, x map[string][]byte) error {
	draft, err := e.draftXattrs(x)
	if err != nil {
		return err
	}
	return e.table.Rename(draft, record(xattrs, id))
}

// loadXattrs returns the extended attributes of a file whose record in inodes is a.
func (e *diskEpoch) loadXattrs(id fileID, a attributes) (x map[string][]byte, err error) {
	if !a.xattrs {
		return x, nil
	}
	f, err := e.v.disk.openToRead(in(e.dir.fd, record(xattrs, id)))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	err = json.NewDecoder(f).Decode(&x)
	return x, err
}
