package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// Attributes are what the kernel keeps of a file, apart from its contents.
type Attributes struct {
	Mode     uint32
	UID, GID uint32
	Size     int64
	Mtime    unix.Timespec
	Xattrs   bool

	Ino   uint64 // 0 before format 3
	Ctime int64  // in nanoseconds; 0 if somebody else has changed the file since
}

// Is reports whether the file is of a kind, such as S_IFREG.
func (a Attributes) Is(kind uint32) bool { return a.Mode&unix.S_IFMT == kind }

// Stamp returns the length and the time of last change.
func (a Attributes) Stamp() vfs.Stamp { return vfs.Stamp{Size: a.Size, Mtime: a.Mtime.Nano()} }

// With returns the attributes with another length and time.
func (a Attributes) With(s vfs.Stamp) Attributes {
	a.Size, a.Mtime, a.Ctime = s.Size, unix.NsecToTimespec(s.Mtime), 0
	return a
}

// String is short enough for a symbolic link that takes no block of the disk.
func (a Attributes) String() string {
	if a.Ino != 0 {
		return a.formatCompact()
	}
	b := strconv.AppendUint(make([]byte, 0, 64), uint64(a.Mode), 8)
	for _, n := range []int64{int64(a.UID), int64(a.GID), a.Size, a.Mtime.Sec} {
		b = strconv.AppendInt(append(b, ' '), n, 10)
	}
	if b = strconv.AppendInt(append(b, '.'), a.Mtime.Nsec, 10); a.Xattrs {
		b = append(b, " x"...)
	}
	return string(b)
}

// formatCompact returns the record of format 3: eight numbers in base 36, each after a colon.
func (a Attributes) formatCompact() string {
	b := make([]byte, 0, 80)
	for _, n := range [...]int64{int64(a.Mode), int64(a.UID), int64(a.GID), a.Size, a.Mtime.Sec, a.Mtime.Nsec, int64(a.Ino), a.Ctime - a.Mtime.Nano()} {
		b = strconv.AppendInt(append(b, ':'), n, 36)
	}
	if a.Xattrs {
		b = append(b, " x"...)
	}
	return string(b)
}

// parseCompact reverses formatCompact. The caller checks the result.
func parseCompact(s string) Attributes {
	var n [8]int64
	for i, field := range strings.SplitN(strings.TrimSuffix(s[1:], " x"), ":", len(n)) {
		n[i], _ = strconv.ParseInt(field, 36, 64)
	}
	mtime := unix.Timespec{Sec: n[4], Nsec: n[5]}
	return Attributes{Mode: uint32(n[0]), UID: uint32(n[1]), GID: uint32(n[2]), Size: n[3], Mtime: mtime, Ino: uint64(n[6]), Ctime: n[7] + mtime.Nano()}
}

// ErrRecord says that a record is damaged.
var ErrRecord = errors.New("not a record of a file")

func parseAttributes(s string) (Attributes, error) {
	var a Attributes
	if strings.HasPrefix(s, ":") {
		a = parseCompact(s)
	} else {
		_, _ = fmt.Sscanf(s, "%o %d %d %d %d.%d", &a.Mode, &a.UID, &a.GID, &a.Size, &a.Mtime.Sec, &a.Mtime.Nsec)
	}
	a.Xattrs = strings.HasSuffix(s, " x")
	if a.String() != s {
		return Attributes{}, fmt.Errorf("%q: %w", s, ErrRecord)
	}
	return a, nil
}

// Attributes returns the record of a file.
func (e *Epoch) Attributes(id vfs.ID) (Attributes, error) {
	get := e.Table.Get
	if e.Volume.Remote { // another node may have noted them again
		get = e.Table.Reread
	}
	text, ok, err := get(Record(Inodes, id))
	if err == nil && !ok {
		err = unix.ENOENT
	}
	if err != nil {
		return Attributes{}, err
	}
	return parseAttributes(text)
}

// draftXattrs returns the name of a draft with some attributes.
func (e *Epoch) draftXattrs(x map[string][]byte) (string, error) {
	f, name, err := e.draft()
	if err != nil {
		return "", err
	}
	return name, errors.Join(json.NewEncoder(f).Encode(x), f.Close())
}

// SaveXattrs makes the record, unless there is one.
func (e *Epoch) SaveXattrs(id vfs.ID, x map[string][]byte) error {
	draft, err := e.draftXattrs(x)
	if err != nil {
		return err
	}
	return e.publish(draft, Record(xattrs, id))
}

// ReplaceXattrs replaces the record in one step.
func (e *Epoch) ReplaceXattrs(id vfs.ID, x map[string][]byte) error {
	draft, err := e.draftXattrs(x)
	if err != nil {
		return err
	}
	return e.Table.Rename(draft, Record(xattrs, id))
}

// LoadXattrs returns the extended attributes of a file whose record in inodes is a.
func (e *Epoch) LoadXattrs(id vfs.ID, a Attributes) (x map[string][]byte, err error) {
	if !a.Xattrs {
		return x, nil
	}
	f, err := e.Volume.Disk.OpenToRead(vfs.PathIn(e.Dir.FD, Record(xattrs, id)))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	err = json.NewDecoder(f).Decode(&x)
	return x, err
}
