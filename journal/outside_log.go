package journal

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

	"github.com/lampause/lampause/internal/scratchdir"
	"github.com/lampause/lampause/job"
)

// Entries beside the epochs. They are not in the journal of an epoch, because every node reads them in a
// rollback, while one node plays those journals back and removes them.
const (
	outsidePrefix  = "outside-"         // and the name of an epoch: one outsideEvent to a line; see logName
	outsideLock    = "outside-turn"     // locked by the node that evaluates the logs
	outsideStop    = "outside-stop"     // a log of how the stopped job left the files
	outsideAppends = "outside-appends-" // and a digest of a path: this job appends to the file
	outsideShared  = "outside-shared-"  // and a digest of a path: so does another job
	outsideCreated = "outside-created-" // and a digest of a path: the state of a file that abandoned work created exclusively
)

// outsideOp is what an outsideEvent records.
type outsideOp string

// What the job has at an epoch.
const (
	opHold  outsideOp = "hold"  // a descriptor for writing, with Flags
	opView  outsideOp = "view"  // a shared mapping that can be made writable
	opImage outsideOp = "image" // a writable shared mapping, whose contents are in the image
	opLate  outsideOp = "late"  // a descriptor of a file that is left to the engine unexamined
)

// What the job is about to do.
const (
	opOpen      outsideOp = "open"      // with Flags, without emptying the file
	opBlind     outsideOp = "blind"     // write unannounced from now on
	opWrite     outsideOp = "write"     // N bytes at At
	opUncounted outsideOp = "uncounted" // write more, of which only a change in place is logged
	opCut       outsideOp = "cut"       // set the length to At
	opRewrite   outsideOp = "rewrite"   // opCut that leaves only what was written since the open
	opReplace   outsideOp = "replace"   // empty the file, or put a new one at the name
	opRemove    outsideOp = "remove"
	opMove      outsideOp = "move"
	opScratch   outsideOp = "scratch"   // change a scratch file in a way that has no other event, at the Unix time At
	opContained outsideOp = "contained" // change a file that has a path only in a container; the event has just a Note
)

// What has happened.
const (
	opCreated outsideOp = "created" // the job has made the file with O_EXCL
	opMade    outsideOp = "made"    // the job has made the directory, symbolic link or FIFO; without a File, it is about to
	opSettled outsideOp = "settled" // a rollback has left the file in this state, maybe with a Note
	opStopped outsideOp = "stopped"
)

// outsideEvent is a line of a log.
type outsideEvent struct {
	Op    outsideOp    `json:"op"`
	Path  []byte       `json:"path"`           // need not be UTF-8
	Dir   fileID       `json:"dir"`            // another node may have another directory at that path
	Boot  string       `json:"boot,omitempty"` // of the machine, for a local file system
	File  outsideState `json:"file"`           // before the operation
	Sum   uint64       `json:"sum,omitempty"`  // of a small file
	Flags int          `json:"flags,omitempty"`
	Blind bool         `json:"blind,omitempty"` // writes through the descriptor are not announced
	At    int64        `json:"at,omitempty"`
	N     int64        `json:"n,omitempty"`
	Note  job.Note     `json:"note,omitzero"`

	Scratch scratchdir.Class `json:"scratch,omitempty"`
	IsDir   bool             `json:"is_dir,omitempty"` // of opMove

	Former []byte `json:"former,omitempty"` // the contents; see keepFormer
	Link   []byte `json:"link,omitempty"`   // in their place: the target of a symbolic link
	Mode   uint32 `json:"mode,omitempty"`   // of a regular file that is removed

	Access *outsideAccess `json:"access,omitempty"` // with Mode; earlier releases have none
}

// outsideAccess says whom the mode of a file applies to.
type outsideAccess struct {
	GID    uint32            `json:"gid"`
	Xattrs map[string][]byte `json:"xattrs,omitempty"`
}

// outsideState is what a path leads to; the zero value is nothing.
type outsideState struct {
	ID    fileID `json:"id,omitempty"`
	Size  int64  `json:"size,omitempty"`
	Mtime int64  `json:"mtime_ns,omitempty"`
}

// anyID stands for every file of a file system that cannot tell them apart.
const anyID fileID = "any"

// examineOutside returns an event that describes the present state of a path. It has no Dir if the
// directory cannot be reached.
func examineOutside(name string) outsideEvent {
	ev := outsideEvent{Path: []byte(name)}
	d, err := openFolder(unix.AT_FDCWD, path.Dir(name))
	if err != nil {
		return ev
	}
	defer d.close()
	if ev.Dir = d.id; !isRemote(d) {
		ev.Boot = bootID()
	}
	stable := tellsApart(d) == nil
	if !stable {
		ev.Dir = anyID
	}
	if st, err := fresh(d.fd, path.Base(name)); err == nil {
		ev.File = outsideState{ID: anyID, Size: int64(st.Size), Mtime: st.Mtime.Sec*1e9 + int64(st.Mtime.Nsec)}
		if stable {
			ev.File.ID, _, _ = identify(d.fd, path.Base(name))
		}
	}
	return ev
}

// sees reports whether an event concerns the file that this node has at its path.
func (ev *outsideEvent) sees(logged *outsideEvent) bool {
	return ev.Dir == logged.Dir && (ev.Boot == logged.Boot || ev.Boot == "" || logged.Boot == "" || ev.Dir != anyID && ev.File.ID == logged.File.ID)
}

// checksum returns that of a small file, 0 for others.
func (ev *outsideEvent) checksum() uint64 {
	if ev.File.Size == 0 || ev.File.Size > 256<<10 {
		return 0
	}
	return crc64.Checksum(ev.contents(), crc64.MakeTable(crc64.ECMA))
}

// contents returns nil if the file cannot be read.
func (ev *outsideEvent) contents() []byte {
	f, err := os.OpenFile(string(ev.Path), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil
	}
	defer f.Close()
	text := make([]byte, ev.File.Size)
	if readPadded(f, text, 0) != nil {
		return nil
	}
	return text
}

func outsideLog(n job.Epoch) string { return outsidePrefix + epochName(n) }

// listLogs lists the logs of each epoch that has any, the common one first.
func listLogs(v *diskVolume) (map[job.Epoch][]string, error) {
	names, err := v.links(outsidePrefix)
	all := map[job.Epoch][]string{}
	for _, name := range slices.Sorted(slices.Values(names)) {
		epoch, _, _ := strings.Cut(strings.TrimPrefix(name, outsidePrefix), ".")
		if n, ok := epochNamed(epoch); ok {
			all[n] = append(all[n], name)
		}
	}
	return all, err
}

// dropOutside removes the logs of some epochs.
func dropOutside(v *diskVolume, old func(job.Epoch) bool) error {
	all, err := listLogs(v)
	for n, logs := range all {
		for _, log := range logs {
			if old(n) {
				err = errors.Join(err, v.discard(v.place.fd, log))
			}
		}
	}
	return err
}

// appendEvents adds to a log. A line begins with its newline, so that one that was cut short does not spoil the next.
func appendEvents(log *os.File, events ...outsideEvent) error {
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

func (l outsideReader) replaceEvents(log string, events []outsideEvent) error {
	tmp := "making-" + rand.Text()
	if err := l.v.withRoom(func() error {
		f, err := l.v.disk.create(l.v.place.fd, tmp, unix.O_TRUNC)
		if err != nil {
			return err
		}
		return errors.Join(appendEvents(f, events...), f.Close())
	}); err != nil {
		return err
	}
	return l.v.disk.rename(l.v.place.fd, tmp, l.v.place.fd, log, 0)
}

// loadEvents skips lines that were cut short: their writer died before the change, or recorded a loss.
func (l outsideReader) loadEvents(log string) (events []outsideEvent, err error) {
	text, err := os.ReadFile(in(l.v.place.fd, log))
	if err != nil && !vanished(err) {
		return nil, fmt.Errorf("%s/%s: %w", l.v.place.path, log, err)
	}
	for line := range bytes.Lines(text) {
		var ev outsideEvent
		if json.Unmarshal(line, &ev) == nil {
			events = append(events, ev)
		}
	}
	return events, nil
}
