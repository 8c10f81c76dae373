package pause

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/state/fdkind"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// privateIPC reports whether the process has an IPC namespace that is not
// ours: what is in it belongs to the pod.
func privateIPC(pid int) bool {
	theirs, err := os.Readlink("/proc/" + strconv.Itoa(pid) + "/ns/ipc")
	ours, err2 := os.Readlink("/proc/self/ns/ipc")
	return err == nil && err2 == nil && theirs != ours
}

// captureSysV lists the System V objects of the pod; segments become objects.
func (pc *podCapture) captureSysV(ctx context.Context) error {
	procs := pc.group.List()
	if len(procs) == 0 || !privateIPC(procs[0].PID) {
		return nil
	}
	v, err := procs[0].Frozen.ReadSysV(ctx)
	if err != nil {
		return fmt.Errorf("system V objects: %w", err)
	}
	if len(v.Segments)+len(v.Semaphores)+len(v.Queues) == 0 {
		pc.snap.sysv = &image.SysV{}
		return nil
	}
	pc.snap.sysv = v
	for i := range v.Segments {
		s := &v.Segments[i]
		key := fdkind.FileKey{Dev: ^uint64(0), Ino: uint64(s.ID)}
		whole := (s.Size + pageSize - 1) &^ (pageSize - 1)
		for _, c := range pc.snap.procs {
			for k := range c.image.Maps {
				m := &c.image.Maps[k]
				if m.File == nil || !process.IsSegment(m.File.Path) || m.File.Ino != uint64(s.ID) {
					continue
				}
				if m.Offset != 0 || m.End-m.Start != whole {
					return &Refusal{Obstacles: []string{fmt.Sprintf(
						"rank %d pid %d: mapping %x-%x: a part of a System V segment is not supported", c.rank, c.pid, m.Start, m.End)}}
				}
				key = fdkind.FileKey{Dev: m.File.Dev, Ino: m.File.Ino}
			}
		}
		s.Object = pc.add(key, image.Object{Kind: image.ObjectSysV, Size: int64(whole), Mode: s.Mode, Key: s.Key})
	}
	return pc.captureSemUndo(ctx)
}

// captureSemUndo records the semaphore adjustments (SEM_UNDO) of each process. It refuses processes
// that share such a list: after a restart each would undo all of it.
func (pc *podCapture) captureSemUndo(ctx context.Context) (err error) {
	var holders []*tree.Process
	obs := &tree.Obstacles{}
	for _, c := range pc.snap.procs {
		q := pc.group.Known(c.pid)
		if c.image.SemUndo, err = q.Frozen.ReadSemUndo(ctx, pc.snap.sysv.Semaphores); err != nil {
			return fmt.Errorf("rank %d: %w", c.rank, err)
		}
		if len(c.image.SemUndo) == 0 {
			continue
		}
		for _, other := range holders {
			order, err := pc.cfg.Sys.Kcmp(q.PID, other.PID, kernel.KcmpSysVSem, 0, 0)
			if err != nil {
				return err
			}
			if order == 0 {
				obs.Add(q, "it shares what it has to undo of semaphores (SEM_UNDO) with process %d", other.PID)
			}
		}
		holders = append(holders, q)
	}
	return obs.Err()
}

// attachObject attaches a segment that no process has mapped to the first
// process.
func attachObject(g *tree.Tree, o *object) (*objectAccess, error) {
	for _, q := range g.List() {
		if q.Frozen == nil {
			continue
		}
		f, ctx := q.Frozen, context.Background()
		addr, err := f.Attach(ctx, int(o.key.Ino), true)
		if err != nil {
			return nil, fmt.Errorf("attach segment %d: %w", o.key.Ino, err)
		}
		const rw = unix.PROT_READ | unix.PROT_WRITE
		return &objectAccess{
			fd: -1, segs: []segment{{off: kernel.Range{End: uint64(o.Size)}, addr: addr, f: f, prot: rw, write: true}},
			release: func() {
				if f.Detach(ctx, addr) != nil {
					_ = f.Detach(ctx, addr) // a leftover mapping is harmless
				}
			},
		}, nil
	}
	return nil, errors.New("no process is left")
}

// adoptSysV takes over the System V objects of an image.
func (s *snapshot) adoptSysV(v *image.SysV) {
	s.sysv = v
	if v == nil {
		return
	}
	for _, x := range v.Segments {
		if o := s.objects[x.Object-1]; o.key == (fdkind.FileKey{}) {
			o.key = fdkind.FileKey{Dev: ^uint64(0), Ino: uint64(x.ID)}
		}
	}
}

// rollBackSysV restores the System V objects to their state at the epoch. Contents of segments follow with
// the other objects.
func (rb *podRollback) rollBackSysV(ctx context.Context) error {
	procs := rb.group.List()
	if rb.snap.sysv == nil || len(procs) == 0 || procs[0].Frozen == nil {
		return nil
	}
	f := procs[0].Frozen
	live, err := f.ReadSysV(ctx)
	if err != nil {
		return fmt.Errorf("system V objects: %w", err)
	}
	return process.RestoreSysV(ctx, f, live, rb.snap.sysv)
}
