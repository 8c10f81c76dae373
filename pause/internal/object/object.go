// Package object reads and restores the contents that a checkpoint keeps for a pod as a whole: shared memory,
// files without a name, and saved files. An [Access] hides whether a descriptor leads to the contents, or only
// the mappings of frozen processes.
package object

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/wishes"
)

// Object is memory or file contents that no path leads to, or that only the
// pod sees: shared anonymous memory, memfds, deleted files, /dev/shm.
type Object struct {
	image.Object
	Key   fdkind.FileKey
	Pages *memory.Copy

	Unshared bool // it is known that no other pod writes to it
}

// ofPod reports whether only processes of the pod can change the object. alone says that the job has no other pod.
func (o *Object) ofPod(alone bool) bool {
	switch o.Kind {
	case image.ObjectAnon, image.ObjectShm, image.ObjectSysV:
		return true
	case image.ObjectMemfd:
		return !strings.HasPrefix(o.Name, wishes.PageName) // we write to that when the stall ends
	default:
		return alone || o.Kind == image.ObjectDeleted && (o.Unshared || fdkind.InShm(o.Name))
	}
}

// Label names an object in messages.
func (o *Object) Label() string {
	switch o.Kind {
	case image.ObjectAnon:
		return "memory that processes inherited"
	case image.ObjectSysV:
		return "a System V segment"
	case image.ObjectMemfd:
		return "memfd " + o.Name
	}
	return o.Name
}

// measure records size and mode of a file that is being captured; a mapping may be longer than the file.
func (o *Object) measure(st *unix.Stat_t) {
	if o.Pages != nil {
		return
	}
	o.Size, o.Mode = st.Size, st.Mode&0o7777
	if o.Kind == image.ObjectMemfd || o.Kind == image.ObjectDeleted || o.Kind == image.ObjectSpare {
		o.Owner = &image.FileMeta{UID: st.Uid, GID: st.Gid, MtimeNS: st.Mtim.Nano()}
	}
}

// Keep keeps the contents of the object with the given number in mem, within the pod's budget of memory. It takes
// ownership of a. alone says that the job has no other pod.
func (o *Object) Keep(ctx context.Context, mem *memory.Epoch, number int, a *Access, immutable, alone bool) error {
	writers := memory.Anyone
	runs, err := a.data(ctx, o.Size)
	if err != nil {
		a.Close()
		return err
	}
	if immutable {
		writers = memory.Immutable
	} else if o.ofPod(alone) {
		writers = memory.PodOnly
	}
	if o.Pages, err = mem.Object(ctx, number, writers, runs, a.read, a.Close); errors.Is(err, memory.ErrBudget) {
		return &tree.Refusal{Obstacles: []string{fmt.Sprintf("there is no room for a copy of %s, %s: %v", o.Label(), job.SizeText(kernel.Total(runs)), err)}}
	}
	return err
}
