package fdkind

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// queueKind is a POSIX message queue. Queues exist without descriptors, too, so CaptureQueues and
// RestoreQueues handle those of a pod together.
var queueKind = Kind{
	Name: image.FDQueue, Format: unix.S_IFREG,
	Survey: func(t *Inventory) (err error) {
		t.queues, err = findQueues(t.Procs)
		return during("POSIX message queues", err)
	},
	Match: func(t *Inventory, o *Descriptor) (bool, error) {
		return t.queues.path != "" && o.Stat.Dev == t.queues.dev, nil
	},
	Create: func(x *Restorer, d *image.Description) (int, error) {
		return openQueue(procfs.OwnFD(x.queues[d.Queue-1]), d.Flags&(unix.O_ACCMODE|unix.O_PATH))
	},
}

// queueDir is where the POSIX message queues of a pod are listed; it is zero when they
// are not the pod's own.
type queueDir struct {
	path string
	dev  uint64
}

func findQueues(procs []*Process) (q queueDir, err error) {
	if len(procs) == 0 {
		return q, nil
	}
	if q.path, err = QueueDir(procs[0].PID); err != nil || q.path == "" {
		return q, err
	}
	// If only part of a program is captured, it shares the queues with the rest, which is not frozen.
	first, err := procfs.ReadStatus(procs[0].PID)
	if err != nil {
		return queueDir{}, err
	}
	if parent, err := procfs.ReadStatus(first.PPid); err != nil || parent.Inner() != 1 {
		return queueDir{}, err
	}
	var st unix.Stat_t
	err = unix.Stat(q.path, &st)
	q.dev = st.Dev
	return q, err
}

// CaptureQueues describes the queues that have a name or are open, and gives descriptions
// their numbers. The list is nil when the queues are not the pod's own.
//
// Expected errors: those of ReadQueue.
func (t *Inventory) CaptureQueues() ([]image.Queue, error) {
	if t.queues.path == "" {
		return nil, nil
	}
	list, named, open := []image.Queue{}, map[string]bool{}, map[uint64]int{}
	add := func(name, path string) error {
		q, err := ReadQueue(path)
		if q.Name = name; q.Deleted {
			q.Name = strings.TrimSuffix(name, DeletedSuffix)
		}
		list, named[q.Name] = append(list, q), named[q.Name] || !q.Deleted
		return during("POSIX message queue /"+q.Name, err)
	}
	for _, d := range t.Descs {
		o := d.Holders[0]
		if d.Kind != image.FDQueue {
			continue
		}
		if open[o.Stat.Ino] == 0 {
			if err := add(o.Link[strings.LastIndex(o.Link, "/")+1:], o.Path()); err != nil {
				return nil, err
			}
			open[o.Stat.Ino] = len(list)
		}
		d.Path, d.Queue = o.Link, open[o.Stat.Ino]
	}
	entries, err := os.ReadDir(t.queues.path)
	for _, e := range entries {
		if err == nil && !named[e.Name()] {
			err = add(e.Name(), t.queues.path+"/"+e.Name())
		}
	}
	return list, err
}

// ErrNotifies means that a process has asked to be notified of a message. The kernel does not
// expose the details of the notification, so it cannot be saved.
var ErrNotifies = errors.New("a notification (mq_notify) is not supported")

// QueueDir returns a directory with the POSIX message queues of process pid: the mount that its
// init holds (kernel.HoldQueues). It returns "" under an init that is not ours, and when the
// program shares its queues with the caller.
//
// Expected errors: those of reading /proc.
func QueueDir(pid int) (string, error) {
	first := procfs.Root(pid) + "/proc/1"
	var spaces [3]string
	for i, who := range []string{"/proc/self", "/proc/" + strconv.Itoa(pid), first} {
		var err error
		spaces[i], err = os.Readlink(who + "/ns/ipc")
		if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EACCES) { // no such namespaces, or another user's init
			return "", nil
		}
		if err != nil || i == 1 && spaces[1] == spaces[0] {
			return "", err
		}
	}
	const early = 64 // init mounts them before it opens much else
	for fd := 3; fd < early && spaces[2] == spaces[1]; fd++ {
		at := first + "/fd/" + strconv.Itoa(fd)
		link, err := os.Readlink(at)
		var fs filesys.Info
		if link == "/" {
			fs, err = filesys.Stat(at)
		}
		if err != nil && !errors.Is(err, unix.ENOENT) {
			return "", err
		}
		if fs.Kind == filesys.Mqueue {
			return at, nil
		}
	}
	return "", nil
}

// openQueue opens the queue at path. As its owner we grant ourselves the permission temporarily.
func openQueue(path string, flags int) (int, error) {
	fd, denied := unix.Open(path, flags|unix.O_CLOEXEC, 0)
	var st unix.Stat_t
	if !errors.Is(denied, unix.EACCES) || unix.Stat(path, &st) != nil || unix.Chmod(path, st.Mode&0o7777|0o600) != nil {
		return fd, denied
	}
	fd, err := unix.Open(path, flags|unix.O_CLOEXEC, 0)
	if back := unix.Chmod(path, st.Mode&0o7777); back != nil && err == nil {
		return -1, errors.Join(back, unix.Close(fd))
	}
	return fd, err
}

// ReadQueue describes the queue at path, except for its name. The kernel offers no way to peek at
// a message, so all are received and sent again: every process that has the queue must be frozen.
//
// Expected errors: ErrNotifies, before anything is changed; those of the calls.
func ReadQueue(path string) (q image.Queue, err error) {
	fd, err := openQueue(path, unix.O_RDWR|unix.O_NONBLOCK)
	if err != nil {
		return q, err
	}
	defer func() { err = errors.Join(err, unix.Close(fd)) }()
	var st unix.Stat_t
	status := make([]byte, 128)
	n, err := unix.Read(fd, status)
	attr, aerr := kernel.GetQueueAttr(fd)
	if err := errors.Join(err, aerr, unix.Fstat(fd, &st)); err != nil {
		return q, err
	}
	if !bytes.HasSuffix(bytes.TrimSpace(status[:n]), []byte("NOTIFY_PID:0")) {
		return q, ErrNotifies
	}
	q = image.Queue{Deleted: st.Nlink == 0, Mode: st.Mode & 0o7777, UID: st.Uid, GID: st.Gid, MaxMessages: attr.MaxMessages, MaxBytes: attr.MaxBytes}
	q.Messages, err = takeMessages(fd, attr.MaxBytes)
	return q, errors.Join(err, sendMessages(fd, q.Messages))
}

// takeMessages empties a queue. It returns the messages that it took even after an error.
func takeMessages(fd int, maxBytes int64) (list []image.QueueMessage, _ error) {
	buf := make([]byte, maxBytes)
	for {
		n, priority, err := kernel.ReceiveQueued(fd, buf)
		if errors.Is(err, unix.EAGAIN) {
			return list, nil
		}
		if err != nil {
			return list, err
		}
		list = append(list, image.QueueMessage{Priority: priority, Text: slices.Clone(buf[:n])})
	}
}

func sendMessages(fd int, list []image.QueueMessage) error {
	for _, m := range list {
		if err := kernel.SendQueued(fd, m.Text, m.Priority); err != nil {
			return err
		}
	}
	return nil
}

// RestoreQueues changes the POSIX message queues of f's IPC namespace to those of want, and keeps
// them for Make. Descriptions of queues are always recreated: closing the old ones cancels
// notifications requested since the epoch. It can be called again after an error.
//
// Expected errors: image.ErrMismatch (the namespace is not ours); those of mq_open(3).
func (x *Restorer) RestoreQueues(ctx context.Context, f *ptrace.Frozen, want []image.Queue) error {
	dir, err := QueueDir(f.PID)
	if err == nil && dir == "" && len(want) > 0 {
		err = fmt.Errorf("%w: the program has no IPC namespace of its own", image.ErrMismatch)
	}
	if err == nil && dir != "" {
		err = removeQueues(dir, want)
	}
	if err != nil {
		return fmt.Errorf("POSIX message queues: %w", err)
	}
	x.queues = make([]int, len(want))
	for _, deleted := range []bool{true, false} { // another queue may have the name of a deleted one
		for i := range want {
			if want[i].Deleted != deleted {
				continue
			}
			if x.queues[i], err = restoreQueue(ctx, x, f, dir, &want[i]); err != nil {
				return fmt.Errorf("POSIX message queue /%s: %w", want[i].Name, err)
			}
		}
	}
	return nil
}

// removeQueues removes the queues that cannot become one of want. The others stay: a queue
// counts against RLIMIT_MSGQUEUE as long as it is open, and the limit is low.
func removeQueues(dir string, want []image.Queue) error {
	have, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range have {
		path := dir + "/" + e.Name()
		fd, err := openQueue(path, unix.O_RDONLY)
		if err != nil {
			return err
		}
		attr, err := kernel.GetQueueAttr(fd)
		if err := errors.Join(err, unix.Close(fd)); err != nil {
			return err
		}
		named := slices.DeleteFunc(slices.Clone(want), func(q image.Queue) bool { return q.Name != e.Name() })
		if len(named) == 1 && named[0].MaxMessages == attr.MaxMessages && named[0].MaxBytes == attr.MaxBytes {
			continue
		}
		if err := unix.Unlink(path); err != nil {
			return err
		}
	}
	return nil
}

// restoreQueue makes one queue unless it is there, and returns a descriptor that Close closes.
func restoreQueue(ctx context.Context, x *Restorer, f *ptrace.Frozen, dir string, q *image.Queue) (int, error) {
	path := dir + "/" + q.Name
	fd, err := openQueue(path, unix.O_RDWR|unix.O_NONBLOCK)
	if errors.Is(err, unix.ENOENT) {
		if err = createQueue(ctx, f, q); err == nil {
			fd, err = openQueue(path, unix.O_RDWR|unix.O_NONBLOCK)
		}
	}
	if err != nil {
		return -1, err
	}
	x.held = append(x.held, fd)
	if _, err := takeMessages(fd, q.MaxBytes); err != nil {
		return -1, err
	}
	if q.Deleted {
		err = unix.Unlink(path)
	}
	return fd, errors.Join(err, sendMessages(fd, q.Messages), setRights(fd, q.UID, q.GID, q.Mode))
}

// createQueue has f make a queue: only mq_open(3) takes sizes, and only within the namespace.
func createQueue(ctx context.Context, f *ptrace.Frozen, q *image.Queue) error {
	b := f.Batch(f.Leader())
	attr := b.Words(0, uint64(q.MaxMessages), uint64(q.MaxBytes), 0, 0, 0, 0, 0) //nolint:gosec // the kernel checks them
	open := b.Call(unix.SYS_MQ_OPEN, b.String(q.Name), unix.O_RDONLY|unix.O_CREAT|unix.O_EXCL, 0o600, attr)
	if err := b.Run(ctx); err != nil {
		return err
	}
	b.Call(unix.SYS_CLOSE, uint64(open.Ret)) //nolint:gosec // a descriptor
	return b.Run(ctx)
}

// setRights sets the owner and permissions of the file behind fd, which may have O_PATH.
func setRights(fd int, uid, gid, mode uint32) error {
	var st unix.Stat_t
	err := unix.Fstat(fd, &st)
	if err == nil && (st.Uid != uid || st.Gid != gid) {
		err = unix.Fchownat(fd, "", int(uid), int(gid), unix.AT_EMPTY_PATH)
	}
	if err == nil && st.Mode&unix.S_IFMT != unix.S_IFLNK { // a link has no permissions
		err = unix.Chmod(procfs.OwnFD(fd), mode&0o7777)
	}
	return during("owner and mode", err)
}
