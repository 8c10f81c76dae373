package procfs

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
)

// Watch is an `inotify` line of fdinfo: a watch of inotify(7).
type Watch struct {
	WD   int
	Mask uint32 // IN_*; with IN_ONESHOT and IN_EXCL_UNLINK from Linux 5.19
	File WatchedFile
}

// WatchedFile is the kernel's identifier for the file of a watch. It is the same in all instances,
// and no other file has it at the same time.
type WatchedFile struct {
	Ino, Dev   uint64 // the kernel's own numbers: those of stat(2) may differ
	HandleType int32
	Handle     string // bytes, as open_by_handle_at(2) takes them; "" where the file system has none
}

// parseWatch parses "4e ino:3 sdev:6 mask:200 ignored_mask:0 fhandle-bytes:8
// fhandle-type:1 f_handle:a3c4030000000000", the part of the line after its key.
// All numbers are hexadecimal.
func parseWatch(value string) (w Watch, err error) {
	f := strings.Fields(value)
	if len(f) == 0 {
		return w, fmt.Errorf("no watch descriptor")
	}
	for _, part := range append(f[1:], "wd:"+f[0]) {
		key, text, _ := strings.Cut(part, ":")
		if key == "f_handle" {
			raw, err := hex.DecodeString(text)
			if err != nil {
				return w, err
			}
			w.File.Handle = string(raw)
			continue
		}
		n, err := strconv.ParseUint(text, 16, 64)
		if err != nil {
			return w, err
		}
		switch key {
		case "wd":
			w.WD = int(int32(n)) //nolint:gosec // as the kernel writes it
		case "ino":
			w.File.Ino = n
		case "sdev":
			w.File.Dev = n
		case "mask":
			w.Mask = uint32(n) //nolint:gosec // as the kernel writes it
		case "fhandle-type":
			w.File.HandleType = int32(n) //nolint:gosec // as the kernel writes it
		}
	}
	return w, nil
}
