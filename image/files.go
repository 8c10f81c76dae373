package image

import (
	"errors"
	"math"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
)

// FileLock is a lock on a file. Those of kind "posix" belong to a process and
// name one of its descriptors; the others belong to a description.
type FileLock struct {
	FD     int    `json:"fd,omitempty"`
	Kind   string `json:"kind"` // posix, ofd, flock: see process/ptrace
	Write  bool   `json:"write,omitempty"`
	Start  int64  `json:"start"`
	Length int64  `json:"length"` // 0: to the end of the file
}

// End returns the last byte of the lock, math.MaxInt64 for one to the end.
func (l *FileLock) End() int64 {
	if l.Length == 0 {
		return math.MaxInt64
	}
	return l.Start + l.Length - 1
}

// Lease is a lease (F_SETLEASE), with the state of its file.
type Lease struct {
	FD      int    `json:"fd"`
	Path    string `json:"path"`
	Size    int64  `json:"size"`
	MtimeNS int64  `json:"mtime_ns"`
	Write   bool   `json:"write,omitempty"`
	// Yields is set while the lease is being broken: it is the access that somebody has asked for.
	Yields string `json:"yields,omitempty"`
}

// What a lease that is being broken yields to.
const (
	ToReader = "reader" // the holder may keep a lease for reading
	ToWriter = "writer" // the holder has to give it up
)

// Plain reports whether it is a lease for reading that nobody is breaking. Any other lease forbids
// us to open its file.
func (l *Lease) Plain() bool { return !l.Write && l.Yields == "" }

// FileStamp is the state at the epoch of a file that is open for writing, to detect later whether
// it was overwritten.
type FileStamp struct {
	MtimeNS int64  `json:"mtime_ns"`
	CtimeNS int64  `json:"ctime_ns"` // 0: equal times do not show that the file is unchanged
	Summed  bool   `json:"summed,omitempty"`
	Sum     uint64 `json:"sum,omitempty"`    // XXH3 of contents, or of samples
	Append  bool   `json:"append,omitempty"` // every descriptor for writing had O_APPEND
}

// Files up to WholeFile bytes are hashed whole. For longer files, both ends and samples in between
// are hashed: about 400 KB, whatever the length.
const (
	WholeFile   = 4 << 20
	sampleEnds  = 64 << 10
	sampleSize  = 4 << 10
	sampleCount = 62
)

// SummedWhole is the largest size of which SumFile reads every byte.
const SummedWhole = WholeFile

// errNotCached: the contents would have to be fetched from a disk.
var errNotCached = errors.New("contents are not in memory")

// SumFile returns XXH3 of the first size bytes of the file, or of samples of them when size is large. With
// cached it gives up when not all of that is in memory: a stall must not wait for a disk.
//
// Expected errors: those of preadv2(2).
func SumFile(fd int, size int64, cached bool) (uint64, error) {
	h := xxh3.New()
	buf := make([]byte, 256<<10)
	feed := func(at, n int64) error {
		for n > 0 {
			part := buf[:min(n, int64(len(buf)))]
			k, err := readSome(fd, part, at, cached)
			if err != nil {
				return err
			}
			if k == 0 {
				return nil // shorter than it was
			}
			_, _ = h.Write(part[:k]) // cannot fail
			at, n = at+int64(k), n-int64(k)
			progress.Made()
		}
		return nil
	}
	if size <= WholeFile {
		err := feed(0, size)
		return h.Sum64(), err
	}
	err := feed(0, sampleEnds)
	for i := int64(1); i <= sampleCount && err == nil; i++ {
		err = feed(size/(sampleCount+1)*i&^(sampleSize-1), sampleSize)
	}
	if err == nil {
		err = feed(size-sampleEnds, sampleEnds)
	}
	return h.Sum64(), err
}

func readSome(fd int, p []byte, at int64, cached bool) (int, error) {
	if cached {
		n, err := unix.Preadv2(fd, [][]byte{p}, at, unix.RWF_NOWAIT)
		if errors.Is(err, unix.EAGAIN) {
			err = errNotCached
		}
		if !errors.Is(err, unix.EOPNOTSUPP) {
			return n, err
		}
		// A file system in memory has nothing to wait for.
		if filesys.KindOf(fd) != filesys.Tmpfs {
			return 0, errNotCached
		}
	}
	return unix.Pread(fd, p, at)
}

// Overwritten describes for the user what happened to the file behind fd since the epoch. The text is
// empty when it is as it was or was only appended to. If its size and times are unchanged, so is the file;
// otherwise the contents decide.
//
// Expected errors: those of reading the file.
func (f *FileState) Overwritten(fd int) (job.Note, error) {
	if f.Stamp == nil || f.Mode&unix.S_IFMT != unix.S_IFREG {
		return job.Note{}, nil
	}
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return job.Note{}, err
	}
	switch {
	case st.Size < f.Size:
		return job.Notef(job.NoteFile, "it was cut from %d to %d bytes", f.Size, st.Size), nil
	case st.Size == f.Size && st.Mtim.Nano() == f.Stamp.MtimeNS && st.Ctim.Nano() == f.Stamp.CtimeNS:
		return job.Note{}, nil
	case !f.Stamp.Summed && f.Stamp.Append:
		return job.Note{}, nil // nothing else could be done through those descriptors
	case !f.Stamp.Summed:
		return job.Notef(job.NoteFile, "it was written; whether only at its end is not known"), nil
	}
	sum, err := SumFile(fd, f.Size, false)
	if err != nil || sum == f.Stamp.Sum {
		return job.Note{}, err
	}
	return job.Notef(job.NoteOverwritten, "it was overwritten: its first %d bytes are not what they were", f.Size), nil
}

// PtyEnd is an end of a pseudo-terminal that the program made itself.
type PtyEnd struct {
	ID      uint64 `json:"id"` // joins the ends
	Master  bool   `json:"master,omitempty"`
	Control bool   `json:"control,omitempty"` // opened as /dev/tty, by a process that it controlled
	HungUp  bool   `json:"hung_up,omitempty"` // the master was closed: nothing can be done with this end

	// Of the master.
	Number    int      `json:"number,omitempty"`    // of /dev/pts/N
	Front     int      `json:"front,omitempty"`     // the foreground process group; 0: an empty group
	Mode      uint32   `json:"mode,omitempty"`      // permissions of that file; 0 in older images
	UID       uint32   `json:"uid,omitempty"`       // likewise: owner
	GID       uint32   `json:"gid,omitempty"`       // likewise
	Locked    bool     `json:"locked,omitempty"`    // nobody may open the terminal
	Packet    bool     `json:"packet,omitempty"`    // TIOCPKT
	Exclusive bool     `json:"exclusive,omitempty"` // TIOCEXCL
	Ended     bool     `json:"ended,omitempty"`     // nobody has the terminal open any more
	Output    []byte   `json:"output,omitempty"`    // written to the terminal, not read yet
	Lines     [][]byte `json:"lines,omitempty"`     // typed, not read yet; a line that lacks its end was ended by VEOF
	Typed     []byte   `json:"typed,omitempty"`     // behind them: not a line yet, or of a terminal without lines
	Stopped   string   `json:"stopped,omitempty"`   // output: by StoppedKey or StoppedCall
}

// Front returns the foreground process group of a pseudo-terminal of the image, 0 if the group was empty.
func Front(list []Description, terminal uint64) int {
	for i := range list {
		if p := list[i].Pty; p != nil && p.Master && p.ID == terminal {
			return p.Front
		}
	}
	return 0
}

// What stopped the output of a terminal: VSTOP that was typed, or tcflow(3).
const (
	StoppedKey  = "key"
	StoppedCall = "call"
)

// Terminal is how a terminal was set: struct termios and the window size.
type Terminal struct {
	Iflag uint32 `json:"iflag"`
	Oflag uint32 `json:"oflag"`
	Cflag uint32 `json:"cflag"`
	Lflag uint32 `json:"lflag"`
	Line  uint8  `json:"line"`
	Cc    []byte `json:"cc"`
	Rows  uint16 `json:"rows"`
	Cols  uint16 `json:"cols"`
}
