package fdkind

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/socket/datagram"
	"github.com/lampause/lampause/process/socket/message"
)

// Epoch is the descriptors of a checkpoint, and the live processes that had them.
type Epoch struct {
	Descs []image.Description
	Procs []*Process
	Root  string // their file tree

	// For Kind.CheckRollback.
	Files      job.FilePolicy
	WillBeBack func(path string) bool // the file is put back before the ranks are
	Settled    func(path string) bool // the caller has rolled the file back, or decided that it stays
}

// Plan says which live descriptions a rollback in place reuses for those of an epoch.
type Plan struct {
	Live  *Inventory
	Descs []Planned // by index of Epoch.Descs
}

// Planned is one description of the epoch.
type Planned struct {
	Want   *image.Description
	Live   *Description // nil: it is recreated
	Holder int          // a process that had it, for paths
}

// Discarded returns the live descriptions that are not reused.
func (pl *Plan) Discarded() []*Description {
	reused := map[*Description]bool{}
	for _, d := range pl.Descs {
		reused[d.Live] = true
	}
	return slices.DeleteFunc(slices.Clone(pl.Live.Descs), func(l *Description) bool { return reused[l] })
}

// Restorer is the kinds' view of a process.Descriptions, which explains the fields.
type Restorer struct {
	*Held
	Sys        *kernel.Sys
	Want       []image.Description
	Root       string
	Files      job.FilePolicy
	Bound      map[message.Bound]bool
	Store      *fdstore.Store
	File       func(id int) *fdstore.File
	Put        func(id int, f *fdstore.File)
	Undone     func(path string) bool
	NowIs      func(d *image.Description, at string) error
	PID        func(d *image.Description) (int, error)
	Note       func(job.Note)
	Abstract   *netnames.Abstract
	BindInside func(fd int, name []byte) error
	MakeWay    func(udp *message.UDP) error
	Datagrams  *datagram.Relay
	// Logs are descriptors of ours that the caller goes on writing to: see openOrShareFile.
	Logs []int
	// ResetLength gives a regular file that is open for writing its length back, as the policy requires.
	ResetLength func(f *image.FileState, flags, fd int, st *unix.Statx_t) error
}

// Held is what the kinds keep between the steps of a restore. The zero value is empty.
type Held struct {
	// StandIn are terminals that a process has to open as /dev/tty.
	StandIn map[int]bool

	held    []int            // descriptors of ours, which Close closes
	queues  []int            // subset of held, by index of Manifest.Queues
	entries []int            // subset of held, by index of Manifest.Deleted
	pipes   map[uint64][]int // see Restorer.pipeEnds
	unix    *message.Unix    // between CreateAll and ResetAll
	udp     *message.UDP     // likewise

	smallPipes bool      // they have been noted
	shared     []opening // of Restorer.Logs, which a description has got
}

// Close closes the descriptors.
func (x *Held) Close() error {
	err := x.closeSockets()
	for _, fd := range x.held {
		err = errors.Join(err, unix.Close(fd))
	}
	x.held = nil
	return err
}

// FD returns our descriptor of description id, or -1. It is valid until the next Store.Trim.
func (x *Restorer) FD(id int) int { return x.File(id).FD() }

// keep takes ownership of description id, given the results of a call that may have failed.
func (x *Restorer) keep(id, fd int, err error) error {
	if err == nil {
		x.Put(id, x.Store.Keep(fd))
	}
	return err
}

// Comparison compares a restored description with the image.
type Comparison struct {
	Sys  *kernel.Sys
	Want *image.Description
	FD   int // ours
	Now  *procfs.FDInfo
	All  []*procfs.FDInfo // of every description that we have, by id

	// Report names a difference. shared says that outside processes may have caused it.
	Report func(what string, shared bool)
	Err    error
}

// Equal reports a value that is not as it was.
func (c *Comparison) Equal(what string, is, was any) {
	if is != was {
		c.Report(fmt.Sprintf("%s %v, not %v", what, is, was), false)
	}
}

func verifySocket(c *Comparison) {
	var names []string
	names, c.Err = message.Differences(c.Sys, c.FD, c.Want)
	for _, name := range names {
		c.Report(name, false)
	}
}
