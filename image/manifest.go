package image

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/kernel/tasktime"
	"github.com/lampause/lampause/job"
)

// ManifestName is the file name of the manifest in a pod directory.
const ManifestName = "manifest"

// Identity says whose state an image is. It is part of every file.
type Identity struct {
	Job         job.ID          `json:"job"`
	Pod         job.PodIndex    `json:"pod"`
	Epoch       job.Epoch       `json:"epoch"`
	Incarnation job.Incarnation `json:"incarnation"`
}

// Manifest is all state of a pod at an epoch except memory pages and object
// contents. Big byte fields (socket and pipe contents, XSTATE, PMI state) are
// stored beside the JSON, not in it; see codec.go.
type Manifest struct {
	Version int `json:"version"`
	Identity
	Node         job.NodeID          `json:"node"`      // where it was captured
	Ranks        map[job.Rank]int    `json:"ranks"`     // pid of the rank's first process
	Processes    []Process           `json:"processes"` // parents before their children
	Descriptions []Description       `json:"descriptions"`
	Objects      []Object            `json:"objects"`
	Places       []Place             `json:"places,omitempty"` // directories before what is in them
	Deleted      []DeletedEntry      `json:"deleted,omitempty"`
	Inputs       []Input             `json:"inputs,omitempty"`
	Helpers      []Helper            `json:"helpers,omitempty"`
	Dirs         []MappedFile        `json:"dirs,omitempty"` // working directories and those above, parents first
	Containers   []Container         `json:"containers,omitempty"`
	SysV         *SysV               `json:"sysv,omitempty"`
	Queues       []Queue             `json:"queues,omitzero"` // nil: they were not looked at
	Stdio        []StdioCount        `json:"stdio"`
	PMI          []byte              `json:"pmi,omitempty"`  // opaque state of the PMI server
	CPUs         []int               `json:"cpus,omitempty"` // the processors that a program on one node was given, ascending
	Host         Host                `json:"host"`
	Clock        Clock               `json:"clock"`
	Files        map[string]job.File `json:"files"` // page files by name, also shared ones; set by Writer.Commit
	Tails        map[string]uint64   `json:"tails"` // XXH3 of their trailers, which cover all of them; set by Writer.Commit

	Identities *fileid.Record `json:"identities,omitempty"` // of files; nil in older images
	Times      tasktime.Table `json:"times,omitempty"`      // as the processes saw them; likewise

	NextPID   int   `json:"next_pid,omitempty"`   // where the pid namespace went on giving out ids; 0: not known
	EndedPIDs []int `json:"ended_pids,omitempty"` // of the processes that had ended last
}

// MayLackPages reports whether a release up to 0.2 has written the image with write protection, from Linux 6.7 on.
func (m *Manifest) MayLackPages() bool {
	var major, minor int
	_, err := fmt.Sscanf(m.Host.Kernel, "%d.%d", &major, &minor)
	return m.Version <= 3 && (err != nil || major > 6 || major == 6 && minor >= 7)
}

// StdioCount is how many bytes a rank had written to one of its output
// streams, or read from stdin, at the epoch.
type StdioCount struct {
	Rank  job.Rank `json:"rank"`
	FD    int      `json:"fd"` // 0, 1 or 2
	Bytes int64    `json:"bytes"`

	Unread int64 `json:"unread,omitempty"` // how many of the last Bytes of an output no reader had acknowledged
}

// Clock is the time at the epoch: timers are restored relative to it.
type Clock struct {
	MonotonicNS int64     `json:"monotonic_ns"`
	BoottimeNS  int64     `json:"boottime_ns"`
	Wall        time.Time `json:"wall"` // for people only; nothing decides by it

	Usage Usage `json:"usage,omitzero"`
}

// Usage is what processes have used since they were started or restored, with the children that they have reaped.
// It is for people only.
type Usage struct {
	CPU     time.Duration `json:"cpu_ns"`
	Written int64         `json:"written_bytes"` // to disks and file servers
}

// ObjectKind tells stored memory objects apart by how they are restored.
type ObjectKind string

// The kinds of objects.
const (
	ObjectAnon    ObjectKind = "shared-anon" // MAP_SHARED|MAP_ANONYMOUS, /dev/zero
	ObjectMemfd   ObjectKind = "memfd"
	ObjectDeleted ObjectKind = "deleted" // file without a name: made, opened, unlinked
	ObjectShm     ObjectKind = "shm"     // file of the pod's private /dev/shm
	ObjectMapped  ObjectKind = "file"    // regular file that is mapped shared and writable, or kept by --files=save
	ObjectAbsent  ObjectKind = "absent"  // name beside a kept file that was not there: a journal that may be there now
	ObjectSysV    ObjectKind = "sysv"
	ObjectSpare   ObjectKind = "spare" // file of a temporary directory, for a machine that does not have it
)

// Object is memory or file contents that do not belong to a single process. Its bytes are in the
// page file ObjectFile(index+1, epoch), or in that of a Helper, addresses being offsets.
type Object struct {
	Kind  ObjectKind `json:"kind"`
	Name  string     `json:"name,omitempty"` // memfd name, or path (also of deleted files)
	Size  int64      `json:"size"`
	Mode  uint32     `json:"mode,omitempty"`
	Seals int        `json:"seals,omitempty"` // F_GET_SEALS
	Flags int        `json:"flags,omitempty"` // MFD_* of memfd_create
	Key   int32      `json:"key,omitempty"`   // SysV

	// SharedPath is where all pods restore a deleted file that several of them have open.
	SharedPath string `json:"shared_path,omitempty"`

	// Owner is set for memfds, deleted files and those of temporary directories that
	// nobody has open; nil in older images.
	Owner *FileMeta `json:"owner,omitempty"`

	Placement *Placement `json:"placement,omitempty"` // only Pages
}

// FileMeta is what a file has besides its contents.
type FileMeta struct {
	UID     uint32 `json:"uid"`
	GID     uint32 `json:"gid"`
	MtimeNS int64  `json:"mtime_ns"`
}

// SpareLimit bounds the files of temporary directories that an image keeps for a
// machine that does not have them, in bytes on disk: they are copied in the stall.
const SpareLimit = 64 << 20

// Place is a directory, FIFO, symbolic link, regular file or name of a socket below a
// temporary directory that the processes use. A restart makes those that are missing.
type Place struct {
	Path   string `json:"path"`
	Mode   uint32 `json:"mode"` // st_mode: type and permissions
	UID    uint32 `json:"uid"`
	GID    uint32 `json:"gid"`
	Object int    `json:"object,omitempty"` // contents of a file, unless Data has them; neither: too large to keep
	Link   string `json:"link,omitempty"`   // where a symbolic link leads to

	// The access control lists of a file of the user's, if they name anybody: their extended attributes in base64.
	ACL        string `json:"acl,omitempty"`
	DefaultACL string `json:"default_acl,omitempty"`

	// These are set for the scratch files of a job.
	Data    uint64    `json:"data,omitempty"`     // address of the contents in Reader.Scratch; hard links have the same
	Size    int64     `json:"size,omitempty"`     // of those, in bytes
	Times   *[2]int64 `json:"times_ns,omitempty"` // of access and modification
	Created bool      `json:"created,omitempty"`  // the job made or wrote it, in a directory that is not private
	Links   uint64    `json:"links,omitempty"`    // of a regular file that has several names
	Whole   bool      `json:"whole,omitempty"`    // it also made all entries of this directory
	ID      string    `json:"id,omitempty"`       // tells a directory from one with its path on another node
	Lacks   string    `json:"lacks,omitempty"`    // why it cannot be made again as it was

	Attributes map[string][]byte `json:"attributes,omitempty"` // extended ones, of the class user
}

// ProcessFile returns the name of the page file that epoch e wrote of process
// pid.
func ProcessFile(pid int, e job.Epoch) string { return partName('p', pid, e) }

// ObjectFile returns the name of the page file that epoch e wrote of object id,
// counted from 1.
func ObjectFile(id int, e job.Epoch) string { return partName('o', id, e) }

func partName(kind byte, id int, e job.Epoch) string {
	return string(kind) + strconv.Itoa(id) + "-" + epochName(e) + ".pages"
}

// Process returns the process with the given pid, nil if there is none.
func (m *Manifest) Process(pid int) *Process {
	i := slices.IndexFunc(m.Processes, func(p Process) bool { return p.PID == pid })
	if i < 0 {
		return nil
	}
	return &m.Processes[i]
}

// RankOf returns the rank that process pid belongs to.
func (m *Manifest) RankOf(pid int) (job.Rank, bool) {
	for p := m.Process(pid); p != nil; p = m.Process(p.PPID) {
		if p.OrphanOf != nil {
			return *p.OrphanOf, true
		}
		for rank, first := range m.Ranks {
			if first == p.PID {
				return rank, true
			}
		}
	}
	return 0, false
}

// LastPID returns the highest number that a process, thread, group or session
// of the image has.
func (m *Manifest) LastPID() int { return slices.Max(append(m.PIDs(), 0)) }

// PIDs returns all those numbers, ascending.
func (m *Manifest) PIDs() []int {
	var all []int
	for _, v := range m.mounts() {
		if v.Server != nil {
			all = append(all, v.Server.PID)
		}
	}
	for i := range m.Processes {
		p := &m.Processes[i]
		all = append(all, p.PID, p.PGID, p.SID)
		for _, th := range p.Threads {
			all = append(all, th.TID)
		}
		for _, z := range p.Zombies {
			all = append(all, z.PID, z.Group, z.Session)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Description returns the open file description id, nil if there is none.
// Ids count from 1.
func (m *Manifest) Description(id int) *Description {
	if id < 1 || id > len(m.Descriptions) {
		return nil
	}
	return &m.Descriptions[id-1]
}

// Validate reports the first inconsistency of m: an index that points nowhere, a process twice, a
// rank without a process. A manifest that passes can be walked without further bounds checks.
//
// Expected errors: ErrCorrupt, ErrIncomplete or ErrVersion, naming the part.
func (m *Manifest) Validate() error {
	if err := checkVersion("manifest", m.Version); err != nil {
		return err
	}
	pids := map[int]bool{}
	for i := range m.Processes {
		p := &m.Processes[i]
		if p.PID < 1 || pids[p.PID] {
			return fmt.Errorf("%w: process %d invalid or twice", ErrCorrupt, p.PID)
		}
		if p.PPID != 0 && p.OrphanOf == nil && !pids[p.PPID] {
			return fmt.Errorf("%w: process %d stands before its parent %d", ErrCorrupt, p.PID, p.PPID)
		}
		pids[p.PID] = true
		if err := m.validateProcess(p); err != nil {
			return fmt.Errorf("process %d: %w", p.PID, err)
		}
	}
	for rank, pid := range m.Ranks {
		if !pids[pid] {
			return fmt.Errorf("%w: rank %d: no process %d", ErrIncomplete, rank, pid)
		}
	}
	for i := range m.Descriptions {
		if err := m.validateDescription(&m.Descriptions[i]); err != nil {
			return fmt.Errorf("description %d: %w", i+1, err)
		}
	}
	if m.SysV != nil {
		for _, s := range m.SysV.Segments {
			if s.Object < 1 || s.Object > len(m.Objects) {
				return fmt.Errorf("%w: segment %d: no object %d", ErrCorrupt, s.ID, s.Object)
			}
		}
	}
	for _, q := range m.Queues {
		if q.MaxBytes < 1 || strings.Contains(q.Name, "/") {
			return fmt.Errorf("%w: message queue %q", ErrCorrupt, q.Name)
		}
	}
	for _, p := range m.Places {
		if p.Object < 0 || p.Object > len(m.Objects) {
			return fmt.Errorf("%w: %s: no object %d", ErrCorrupt, p.Path, p.Object)
		}
		if p.Size < 0 || p.Data%pageSize != 0 || p.Data >= 1<<62 {
			return fmt.Errorf("%w: %s: %d bytes at %x", ErrCorrupt, p.Path, p.Size, p.Data)
		}
	}
	for i := range m.Objects {
		if m.Objects[i].Size < 0 {
			return fmt.Errorf("%w: object %d: negative size", ErrCorrupt, i+1)
		}
	}
	return errors.Join(m.validateDeleted(), m.validateContainers(), m.validateInputs(), m.validateHelpers())
}

func (m *Manifest) validateProcess(p *Process) error {
	if p.Exited != nil {
		return nil
	}
	if len(p.Threads) == 0 || p.Threads[0].TID != p.PID {
		return fmt.Errorf("%w: no leading thread", ErrCorrupt)
	}
	if p.ExeObject < 0 || p.ExeObject > len(m.Objects) {
		return fmt.Errorf("%w: program: no object %d", ErrCorrupt, p.ExeObject)
	}
	var end uint64
	for _, v := range p.Maps {
		if v.Start >= v.End || v.Start < end {
			return fmt.Errorf("%w: mapping %x-%x out of order", ErrCorrupt, v.Start, v.End)
		}
		if v.Object < 0 || v.Object > len(m.Objects) || (v.Kind == MapObject && v.Object == 0) {
			return fmt.Errorf("%w: mapping %x: no object %d", ErrCorrupt, v.Start, v.Object)
		}
		if (v.Kind == MapPrivate || v.Kind == MapSharedFile) && v.File == nil && v.Object == 0 {
			return fmt.Errorf("%w: mapping %x: no file", ErrCorrupt, v.Start)
		}
		end = v.End
	}
	for _, l := range p.Locks {
		if _, ok := slices.BinarySearchFunc(p.FDs, l.FD, func(f FD, num int) int { return f.Num - num }); !ok {
			return fmt.Errorf("%w: lock of descriptor %d, which is not open", ErrCorrupt, l.FD)
		}
	}
	last := -1
	for _, f := range p.FDs {
		if f.Num <= last || f.Desc < 1 || f.Desc > len(m.Descriptions) {
			return fmt.Errorf("%w: descriptor %d (description %d)", ErrCorrupt, f.Num, f.Desc)
		}
		last = f.Num
	}
	return checkErased(m, p)
}

func (m *Manifest) validateDescription(d *Description) error {
	missing := func(what string) error { return fmt.Errorf("%w: %s without %s", ErrCorrupt, d.Kind, what) }
	switch {
	case d.Object < 0 || d.Object > len(m.Objects):
		return missing("object")
	case d.Kind == FDFile && d.File == nil:
		return missing("file")
	case d.Kind == FDMemfd && d.Object == 0:
		return missing("object")
	case (d.Kind == FDPipe || d.Kind == FDFifo) && d.Pipe == nil:
		return missing("pipe")
	case d.Kind == FDPty && d.Pty == nil:
		return missing("pseudo-terminal")
	case d.Kind == FDQueue && (d.Queue < 1 || d.Queue > len(m.Queues)):
		return missing("queue")
	case d.Kind == FDDeleted && (d.Entry < 1 || d.Entry > len(m.Deleted)):
		return missing("entry")
	case d.Kind == FDEventfd && d.Event == nil:
		return missing("count")
	case d.Kind == FDTimerfd && d.Timer == nil:
		return missing("timer")
	case (d.Kind == FDTCP || d.Kind == FDListener) && d.TCP == nil,
		d.TCP != nil && slices.ContainsFunc(d.TCP.Queue, func(t *TCPEnd) bool { return t == nil || t.Queue != nil }):
		return missing("connection")
	case (d.Kind == FDUnixPair || d.Kind == FDUnix) && d.Unix == nil:
		return missing("peer")
	case d.Kind == FDUDP && d.UDP == nil, d.Kind == FDNetlink && d.Netlink == nil, d.Kind == FDRaw && d.Raw == nil:
		return missing("address")
	case d.Unix != nil && (d.Unix.Peer < 0 || d.Unix.Peer > len(m.Descriptions)):
		return missing("peer")
	}
	if u := d.Unix; u != nil {
		for _, id := range u.Waiting {
			if w := m.Description(id); w == nil || w.Unix == nil {
				return missing("waiting socket")
			}
		}
		for _, p := range u.Passed {
			if p.Message < 0 || p.Message >= len(u.Queue) || slices.ContainsFunc(p.Descs, func(id int) bool { return m.Description(id) == nil }) {
				return missing("passed description")
			}
		}
	}
	for _, it := range d.Epoll {
		if it.Desc < 0 || it.Desc > len(m.Descriptions) {
			return missing("registered description")
		}
	}
	for i, w := range d.Watches {
		if w.WD < 1 || i > 0 && w.WD <= d.Watches[i-1].WD || w.Desc < 0 || w.Desc > len(m.Descriptions) {
			return missing("watch")
		}
	}
	return nil
}
