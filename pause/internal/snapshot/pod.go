package snapshot

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/files/syspath"
	"github.com/lampause/lampause/internal/kernel/tasktime"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/object"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/identity"
)

// podCapture is the part of one checkpoint that belongs to no single process: shared memory, files
// whose contents are kept, System V objects, queues, and names in temporary directories.
type podCapture struct {
	cfg   Options
	snap  *Snapshot
	files *fdtable.Table
	byKey map[fdkind.FileKey]int // numbers of the objects found so far

	scratch map[string]bool         // as from scratch.Tracker.Paths
	writing map[fdkind.FileKey]bool // files that are open for writing

	identities identity.Recorder
}

// run completes the snapshot, whose processes are captured.
func (pc *podCapture) run(ctx context.Context, procs []*tree.Process, times timing.Parts) (err error) {
	begin := time.Now()
	pc.identities.Own = pc.cfg.Own
	if err := pc.findObjects(ctx); err != nil {
		return err
	}
	if pc.cfg.Committed != nil {
		pc.snap.Memory.Succeed(pc.cfg.Committed, pc.cfg.Shares)
	}
	if err := pc.keepObjects(ctx); err != nil {
		return err
	}
	obs := &tree.Obstacles{Retry: true}
	if err := errors.Join(pc.snap.Memory.Fill(ctx, obs), obs.Err()); err != nil {
		return err
	}
	pc.snap.noteObjectPlacement()
	if err := pc.keepScratch(ctx); err != nil {
		return err
	}
	times["objects"] = timing.MS(time.Since(begin))
	if pc.snap.Shared.Clock, err = readClock(ctx, procs); err != nil {
		return err
	}
	if pc.cfg.PIDs != nil {
		pids, err := pc.cfg.PIDs(ctx)
		if err != nil {
			return fmt.Errorf("next process id: %w", err)
		}
		pc.snap.Shared.NextPID, pc.snap.Shared.EndedPIDs = pids.Next, pids.Ended
	}
	pc.snap.describe(pc.files)
	pc.snap.identifyDirs()
	if err := errors.Join(pc.recordIdentities(), pc.recordTimes()); err != nil {
		return err
	}
	return pc.checkRoots()
}

// recordIdentities completes the record of file identities, which has the places.
func (pc *podCapture) recordIdentities() error {
	s, r := pc.snap, &pc.identities
	if len(s.Procs) == 0 {
		return nil
	}
	for _, c := range s.Procs {
		r.AddProcess(s.rootOf(c), c.PID, &c.Image, s.Shared.Descriptions, func(i int) *unix.Stat_t { return &pc.files.Descs[i-1].Holders[0].Stat })
	}
	outer := s.Procs[0].PID
	var err error
	if r.Record.Contained = len(s.Shared.Containers) > 0; r.Record.Contained {
		outer, err = s.Tree.Outer()
	}
	if err == nil {
		err = r.AddMounts(outer)
	}
	if err == nil && pc.cfg.Identities != nil {
		var table *fileid.Table
		table, err = pc.cfg.Identities()
		r.SetTable(s.Root(), table)
	}
	s.Shared.Identities = new(r.Record)
	return err
}

// recordTimes stores the CPU times and start times that the processes see.
func (pc *podCapture) recordTimes() (err error) {
	var shown tasktime.Table
	if pc.cfg.Times != nil {
		if shown, err = pc.cfg.Times(); err != nil {
			return err
		}
	}
	var pids []int
	for _, c := range pc.snap.Procs {
		pids = append(pids, c.Image.PID)
		for _, z := range c.Image.Zombies {
			pids = append(pids, z.PID)
		}
	}
	pc.snap.Shared.Times, err = shown.Read(tasktime.Proc(pc.snap.Root()+"/proc"), pids)
	return err
}

// add returns the number of the object of a file, which is o if the file is new.
func (pc *podCapture) add(key fdkind.FileKey, o image.Object) int {
	id, ok := pc.byKey[key]
	if !ok {
		pc.snap.Objects = append(pc.snap.Objects, &object.Object{Object: o, Key: key})
		id = len(pc.snap.Objects)
		pc.byKey[key] = id
	}
	x := pc.snap.Objects[id-1]
	x.Size = max(x.Size, o.Size)
	return id
}

// findObjects finds the objects of the pod and numbers them. The first use of a file decides its kind.
func (pc *podCapture) findObjects(ctx context.Context) (err error) {
	pc.objectsOfDescriptions()
	if pc.cfg.Files == job.FilesSave {
		if err := keepFiles(pc.files, pc.snap.Root(), pc.add); err != nil {
			return err
		}
	}
	for _, c := range pc.snap.Procs {
		for i := range c.Image.Maps {
			pc.addMapped(&c.Image.Maps[i])
		}
	}
	if err := captureExecuted(pc.snap, pc.add); err != nil {
		return err
	}
	viewObjects(pc.snap, pc.byKey)
	if err := pc.captureSysV(ctx); err != nil {
		return err
	}
	if pc.snap.Shared.Queues, pc.snap.Shared.Deleted, err = pc.files.CaptureShared(pc.snap.images()); err != nil {
		return err
	}
	return pc.capturePlaces(ctx)
}

// addMapped gives a mapping its object, if its contents are shared and have to be kept.
func (pc *podCapture) addMapped(v *image.Mapping) {
	if v.Kind == image.MapSharedFile && image.ContainerOnly(v.File.Path) {
		return // the container has its contents
	}
	shm := v.Kind == image.MapSharedFile && fdkind.InShm(v.File.Path)
	writes := v.Prot&unix.PROT_WRITE != 0 || !v.ReadOnly && pc.cfg.Files == job.FilesSave
	file := v.Kind == image.MapSharedFile && !shm && writes && pc.cfg.Files != job.FilesSeek && pc.cfg.Files != job.FilesVerify
	// nscd passes its clients a descriptor of a cache that they may not open. They get a copy back.
	cache := v.Kind == image.MapSharedFile && syspath.OfNameService(v.File.Path) && unix.Access(v.File.Path, unix.R_OK) != nil
	if v.Kind != image.MapObject && !shm && !file && !cache {
		return
	}
	obj := image.Object{Kind: mapObjectKind(v, shm), Name: v.File.Path, Mode: 0o600, Size: int64(v.Offset + v.End - v.Start)}
	if file {
		obj.Kind, obj.Size = image.ObjectMapped, 0 // the size comes from the file
	}
	if obj.Kind == image.ObjectMemfd {
		obj.Name = strings.TrimPrefix(obj.Name, "/memfd:")
	}
	v.Kind, v.Object = image.MapObject, pc.add(fdkind.FileKey{Dev: v.File.Dev, Ino: v.File.Ino}, obj)
}

// keepObjects keeps the contents of all objects, several at a time.
func (pc *podCapture) keepObjects(ctx context.Context) error {
	open := map[fdkind.FileKey]*fdkind.Description{}
	for _, d := range slices.Backward(pc.files.Descs) {
		if d.File != nil {
			open[d.Holders[0].Key()] = d
		}
	}
	uses := pc.snap.IndexUses()
	var injecting sync.Mutex // a process takes one batch of calls at a time
	eg, ctx := errgroup.WithContext(ctx)
	eg.SetLimit(runtime.GOMAXPROCS(0))
	for i, o := range pc.snap.Objects {
		if o.Kind == image.ObjectAbsent {
			o.Pages = memory.FromImage(nil)
			continue
		}
		eg.Go(func() error {
			if open[o.Key] == nil && !isOpenedByName(o) {
				injecting.Lock()
				defer injecting.Unlock()
			}
			return pc.keepObject(ctx, i+1, open[o.Key], uses[i+1].Maps)
		})
	}
	return eg.Wait()
}

// keepObject keeps the contents of object id, which d has open unless it is nil. It opens nothing for writing,
// because a watcher of the file would get a write event.
func (pc *podCapture) keepObject(ctx context.Context, id int, d *fdkind.Description, maps []MappingOf) (err error) {
	o := pc.snap.Objects[id-1]
	var a *object.Access
	if d != nil {
		a, err = o.Reopen(pc.files.Sys, d)
	} else {
		a, err = pc.snap.OpenClosed(ctx, id, maps, nil)
	}
	if err == nil {
		err = o.Keep(ctx, pc.snap.Memory, id, a, pc.snap.Executable(id) != nil, pc.cfg.Alone)
	}
	if err == nil || errors.As(err, new(*tree.Refusal)) {
		return err
	}
	return fmt.Errorf("%s %s: %w", o.Kind, o.Name, err)
}
