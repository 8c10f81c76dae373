package snapshot

import (
	"context"
	"fmt"
	"os"
	"strconv"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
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
	procs := pc.snap.Tree.List()
	if len(procs) == 0 || !privateIPC(procs[0].PID) {
		return nil
	}
	v, err := procs[0].Frozen.ReadSysV(ctx)
	if err != nil {
		return fmt.Errorf("system V objects: %w", err)
	}
	if len(v.Segments)+len(v.Semaphores)+len(v.Queues) == 0 {
		pc.snap.Shared.SysV = &image.SysV{}
		return nil
	}
	pc.snap.Shared.SysV = v
	for i := range v.Segments {
		s := &v.Segments[i]
		key := fdkind.FileKey{Dev: ^uint64(0), Ino: uint64(s.ID)}
		whole := (s.Size + image.PageSize - 1) &^ (image.PageSize - 1)
		for _, c := range pc.snap.Procs {
			for k := range c.Image.Maps {
				m := &c.Image.Maps[k]
				if m.File == nil || !process.IsSegment(m.File.Path) || m.File.Ino != uint64(s.ID) {
					continue
				}
				if !attachedWhole(c.Image.Maps, m, whole) {
					return &tree.Refusal{Obstacles: []string{fmt.Sprintf(
						"rank %d pid %d: mapping %x-%x: a part of a System V segment is not supported", c.Rank, c.PID, m.Start, m.End)}}
				}
				key = fdkind.FileKey{Dev: m.File.Dev, Ino: m.File.Ino}
			}
		}
		s.Object = pc.add(key, image.Object{Kind: image.ObjectSysV, Size: int64(whole), Mode: s.Mode, Key: s.Key})
	}
	return pc.captureSemUndo(ctx)
}

// attachedWhole reports whether the segment that m is a part of is mapped without a gap, whatever the protections.
func attachedWhole(maps []image.Mapping, m *image.Mapping, size uint64) bool {
	for i := range maps {
		if v := &maps[i]; v.File != nil && *v.File == *m.File && v.Start-v.Offset == m.Start-m.Offset {
			size -= v.End - v.Start
		}
	}
	return size == 0
}

// captureSemUndo records the semaphore adjustments (SEM_UNDO) of each process. It refuses processes
// that share such a list: after a restart each would undo all of it.
func (pc *podCapture) captureSemUndo(ctx context.Context) (err error) {
	var holders []*tree.Process
	obs := &tree.Obstacles{}
	for _, c := range pc.snap.Procs {
		q := pc.snap.Tree.Known(c.PID)
		if c.Image.SemUndo, err = q.Frozen.ReadSemUndo(ctx, pc.snap.Shared.SysV.Semaphores); err != nil {
			return fmt.Errorf("rank %d: %w", c.Rank, err)
		}
		if len(c.Image.SemUndo) == 0 {
			continue
		}
		for _, other := range holders {
			order, err := pc.files.Sys.Kcmp(q.PID, other.PID, kernel.KcmpSysVSem, 0, 0)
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

// adoptSysV takes over the System V objects of an image.
func (s *Snapshot) adoptSysV() {
	v := s.Shared.SysV
	if v == nil {
		return
	}
	for _, x := range v.Segments {
		if o := s.Objects[x.Object-1]; o.Key == (fdkind.FileKey{}) {
			o.Key = fdkind.FileKey{Dev: ^uint64(0), Ino: uint64(x.ID)}
		}
	}
}
