package witness

import (
	"bytes"
	"encoding/binary"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
)

// findHidden returns the beginning of the names of ours in a directory; "" if it has none.
func (w *Witness) findHidden(dir string) string {
	switch {
	case w.files.Status.IsHiddenIn(dir):
		return ".lampause" // journals, data that was set aside, and the marks of lam doctor
	case strings.HasSuffix(dir, "/state/lam"):
		return "batch.lam" // the list of batch jobs
	}
	return ""
}

// hideEntries answers getdents64(2) in a directory that has such names, so that programs which walk it, as rsync and find
// do, meet nothing of ours. It reports whether it has answered.
func (w *Witness) hideEntries(c *intercept.Call) bool {
	hidden := w.findHidden(c.Thread.ReadLink(c.Thread.ProcDir(), "fd/"+strconv.Itoa(c.Int(0))))
	if hidden == "" {
		return false
	}
	if !c.Commit() {
		return true
	}
	var dir int
	if c.Thread.AsInit(func() (err error) { dir, err = c.TakeFD(c.Int(0)); return err }) != nil {
		return false
	}
	const most = 1 << 20
	entries, err := readVisible(dir, hidden, make([]byte, min(uint32(c.Args[2]), most)))
	_ = unix.Close(dir) // before the caller may close its own
	if err == nil {
		err = c.Write(c.Args[1], entries)
	}
	c.Finish(len(entries), err)
	return true
}

// readVisible returns the next entries of a directory that do not begin with hidden; none only at its end.
func readVisible(dir int, hidden string, buf []byte) (visible []byte, err error) {
	const length, name = 16, 19 // offsets in struct linux_dirent64
	for len(visible) == 0 {
		n, err := unix.Getdents(dir, buf)
		if n <= 0 {
			return nil, err
		}
		for rest := buf[:n]; len(rest) > 0; {
			entry := rest[:binary.NativeEndian.Uint16(rest[length:])]
			if rest = rest[len(entry):]; !bytes.HasPrefix(entry[name:], []byte(hidden)) {
				visible = append(visible, entry...)
			}
		}
	}
	return visible, nil
}
