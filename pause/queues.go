package pause

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// queueDir is where the POSIX message queues of a pod are listed; it is zero when they
// are not the pod's own.
type queueDir struct {
	path string
	dev  uint64
}

func findQueues(procs []*tree.Process) (q queueDir, err error) {
	if len(procs) == 0 {
		return q, nil
	}
	if q.path, err = process.QueueDir(procs[0].PID); err != nil || q.path == "" {
		return q, err
	}
	// If only part of a program is captured, it shares the queues with the rest, which is not frozen.
	first, err := proc.ReadStatus(procs[0].PID)
	if err != nil {
		return queueDir{}, err
	}
	if parent, err := proc.ReadStatus(first.PPid); err != nil || parent.Inner() != 1 {
		return queueDir{}, err
	}
	var st unix.Stat_t
	err = unix.Stat(q.path, &st)
	q.dev = st.Dev
	return q, err
}

// has reports whether o is one of the queues.
func (q queueDir) has(o *openFile) bool {
	return q.path != "" && o.stat.Dev == q.dev && o.stat.Mode&unix.S_IFMT == unix.S_IFREG
}

// captureQueues describes the queues that have a name or are open, and gives descriptions
// their numbers. The list is nil when the queues are not the pod's own.
func (t *fileTable) captureQueues() ([]image.Queue, error) {
	if t.queues.path == "" {
		return nil, nil
	}
	list, named, open := []image.Queue{}, map[string]bool{}, map[uint64]int{}
	add := func(name, path string) error {
		q, err := process.ReadQueue(path)
		if q.Name = name; q.Deleted {
			q.Name = strings.TrimSuffix(name, deleted)
		}
		if err != nil {
			err = fmt.Errorf("POSIX message queue /%s: %w", q.Name, err)
		}
		if errors.Is(err, process.ErrNotifies) {
			return &Refusal{Obstacles: []string{err.Error()}}
		}
		list, named[q.Name] = append(list, q), named[q.Name] || !q.Deleted
		return err
	}
	for _, d := range t.descs {
		o := d.holders[0]
		if d.Kind != image.FDQueue {
			continue
		}
		if open[o.stat.Ino] == 0 {
			if err := add(o.link[strings.LastIndex(o.link, "/")+1:], o.path()); err != nil {
				return nil, err
			}
			open[o.stat.Ino] = len(list)
		}
		d.Path, d.Queue = o.link, open[o.stat.Ino]
	}
	entries, err := os.ReadDir(t.queues.path)
	for _, e := range entries {
		if err == nil && !named[e.Name()] {
			err = add(e.Name(), t.queues.path+"/"+e.Name())
		}
	}
	return list, err
}
