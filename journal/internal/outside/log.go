package outside

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc64"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Entries beside the epochs. They are not in the journal of an epoch, because every node reads them in a
// rollback, while one node plays those journals back and removes them.
const (
	outsidePrefix  = "outside-"         // and the name of an epoch: one event to a line; see logName
	outsideLock    = "outside-turn"     // locked by the node that evaluates the logs
	StopLog        = "outside-stop"     // a log of how the stopped job left the files
	outsideAppends = "outside-appends-" // and a digest of a path: this job appends to the file
	outsideShared  = "outside-shared-"  // and a digest of a path: so does another job
	outsideCreated = "outside-created-" // and a digest of a path: the state of a file that abandoned work created exclusively
)

// Op is what an event records.
type Op string

// What the job has at an epoch.
const (
	OpHold  Op = "hold"  // a descriptor for writing, with Flags
	OpView  Op = "view"  // a shared mapping that can be made writable
	OpImage Op = "image" // a writable shared mapping, whose contents are in the image
	opLate  Op = "late"  // a descriptor of a file that is left to the engine unexamined
)

// What the job is about to do.
const (
	OpOpen      Op = "open"      // with Flags, without emptying the file
	OpBlind     Op = "blind"     // write unannounced from now on
	opWrite     Op = "write"     // N bytes at At
	opUncounted Op = "uncounted" // write more, of which only a change in place is logged
	opCut       Op = "cut"       // set the length to At
	opRewrite   Op = "rewrite"   // opCut that leaves only what was written since the open
	OpReplace   Op = "replace"   // empty the file, or put a new one at the name
	OpRemove    Op = "remove"
	OpMove      Op = "move"
	OpScratch   Op = "scratch"   // change a scratch file in a way that has no other event, at the Unix time At
	opContained Op = "contained" // change a file that has a path only in a container; the event has just a Note
)

// What has happened.
const (
	opCreated Op = "created" // the job has made the file with O_EXCL
	OpMade    Op = "made"    // the job has made the directory, symbolic link or FIFO; without a File, it is about to
	opSettled Op = "settled" // a rollback has left the file in this state, maybe with a Note
	opStopped Op = "stopped"
)

// event is a line of a log.
type event struct {
	Op    Op        `json:"op"`
	Path  []byte    `json:"path"`           // need not be UTF-8
	Dir   vfs.ID    `json:"dir"`            // another node may have another directory at that path
	Boot  string    `json:"boot,omitempty"` // of the machine, for a local file system
	File  fileState `json:"file"`           // before the operation
	Sum   uint64    `json:"sum,omitempty"`  // of a small file
	Flags int       `json:"flags,omitempty"`
	Blind bool      `json:"blind,omitempty"` // writes through the descriptor are not announced
	At    int64     `json:"at,omitempty"`
	N     int64     `json:"n,omitempty"`
	Note  job.Note  `json:"note,omitzero"`

	Scratch scratchdir.Class `json:"scratch,omitempty"`
	IsDir   bool             `json:"is_dir,omitempty"` // of OpMove

	Former []byte `json:"former,omitempty"` // the contents; see keepFormer
	Link   []byte `json:"link,omitempty"`   // in their place: the target of a symbolic link
	Mode   uint32 `json:"mode,omitempty"`   // of a regular file that is removed

	Access *fileAccess `json:"access,omitempty"` // with Mode; earlier releases have none
}

// fileAccess says whom the mode of a file applies to.
type fileAccess struct {
	GID    uint32            `json:"gid"`
	Xattrs map[string][]byte `json:"xattrs,omitempty"`
}

// fileState is what a path leads to; the zero value is nothing.
type fileState struct {
	ID    vfs.ID `json:"id,omitempty"`
	Size  int64  `json:"size,omitempty"`
	Mtime int64  `json:"mtime_ns,omitempty"`
}

// anyID stands for every file of a file system that cannot tell them apart.
const anyID vfs.ID = "any"

// examine returns an event that describes the present state of a path. It has no Dir if the
// directory cannot be reached.
func examine(name string) event {
	ev := event{Path: []byte(name)}
	d, err := vfs.OpenDir(unix.AT_FDCWD, path.Dir(name))
	if err != nil {
		return ev
	}
	defer d.Close()
	if ev.Dir = d.ID; !vfs.IsRemote(d) {
		ev.Boot = vfs.BootID()
	}
	stable := vfs.TellsApart(d) == nil
	if !stable {
		ev.Dir = anyID
	}
	if st, err := vfs.StatFresh(d.FD, path.Base(name)); err == nil {
		ev.File = fileState{ID: anyID, Size: int64(st.Size), Mtime: st.Mtime.Sec*1e9 + int64(st.Mtime.Nsec)}
		if stable {
			ev.File.ID, _, _ = vfs.Identify(d.FD, path.Base(name))
		}
	}
	return ev
}

// sees reports whether an event concerns the file that this node has at its path.
func (ev *event) sees(logged *event) bool {
	return ev.Dir == logged.Dir && (ev.Boot == logged.Boot || ev.Boot == "" || logged.Boot == "" || ev.Dir != anyID && ev.File.ID == logged.File.ID)
}

// checksum returns that of a small file, 0 for others.
func (ev *event) checksum() uint64 {
	if ev.File.Size == 0 || ev.File.Size > 256<<10 {
		return 0
	}
	return crc64.Checksum(ev.contents(), crc64.MakeTable(crc64.ECMA))
}

// contents returns nil if the file cannot be read.
func (ev *event) contents() []byte {
	f, err := os.OpenFile(string(ev.Path), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil
	}
	defer f.Close()
	text := make([]byte, ev.File.Size)
	if vfs.ReadPadded(f, text, 0) != nil {
		return nil
	}
	return text
}

func commonLog(n job.Epoch) string { return outsidePrefix + store.EpochName(n) }

// listLogs lists the logs of each epoch that has any, the common one first.
func listLogs(v *store.Volume) (map[job.Epoch][]string, error) {
	names, err := v.Links(outsidePrefix)
	all := map[job.Epoch][]string{}
	for _, name := range slices.Sorted(slices.Values(names)) {
		epoch, _, _ := strings.Cut(strings.TrimPrefix(name, outsidePrefix), ".")
		if n, ok := store.EpochNamed(epoch); ok {
			all[n] = append(all[n], name)
		}
	}
	return all, err
}

// Drop removes the logs of some epochs.
func Drop(v *store.Volume, old func(job.Epoch) bool) error {
	all, err := listLogs(v)
	for n, logs := range all {
		for _, log := range logs {
			if old(n) {
				err = errors.Join(err, v.Discard(v.Place.FD, log))
			}
		}
	}
	return err
}

// appendEvents adds to a log. A line begins with its newline, so that one that was cut short does not spoil the next.
func appendEvents(log *os.File, events ...event) error {
	var text []byte
	for i := range events {
		line, err := json.Marshal(&events[i])
		if err != nil {
			return err
		}
		text = append(append(text, '\n'), line...)
	}
	_, err := log.Write(text)
	return err
}

func (l Logs) replaceEvents(log string, events []event) error {
	tmp := "making-" + rand.Text()
	if err := l.v.WithRoom(func() error {
		f, err := l.v.Disk.Create(l.v.Place.FD, tmp, unix.O_TRUNC)
		if err != nil {
			return err
		}
		return errors.Join(appendEvents(f, events...), f.Close())
	}); err != nil {
		return err
	}
	return l.v.Disk.Rename(l.v.Place.FD, tmp, l.v.Place.FD, log, 0)
}

// loadEvents skips lines that were cut short: their writer died before the change, or recorded a loss.
func (l Logs) loadEvents(log string) (events []event, err error) {
	text, err := os.ReadFile(vfs.PathIn(l.v.Place.FD, log))
	if err != nil && !vfs.Vanished(err) {
		return nil, fmt.Errorf("%s/%s: %w", l.v.Place.Path, log, err)
	}
	for line := range bytes.Lines(text) {
		var ev event
		if json.Unmarshal(line, &ev) == nil {
			events = append(events, ev)
		}
	}
	return events, nil
}
