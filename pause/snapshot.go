package pause

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/inputs"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/tree"
)

const (
	opFreezeCheckpoint = podapi.OpFreeze
	opResume           = podapi.OpResume
)

// snapshot is the state of all processes of a pod at an epoch.
type snapshot struct {
	mem     *memory.Epoch
	epoch   job.Epoch
	procs   []*captured
	descs   []image.Description
	objects []*object
	places  []image.Place
	deleted []image.DeletedEntry
	dirs    []image.MappedFile
	inputs  []image.Input  // once it is written; Writes set it under mu
	record  *stream.Record // nil without TCP
	paired  bool           // record was completed by pair
	clock   image.Clock
	sysv    *image.SysV   // nil: not ours to look at
	queues  []image.Queue // likewise
	whole   bool          // everything was captured, and is kept
	reader  *image.Reader // of the image, when memory is kept there
	opening *opening      // of reader, while it is under way; guarded by Pod.mu

	brake  *brake                    // while an image is written from a fork, or is lean; nil for none
	writes []context.CancelCauseFunc // end the Writes; guarded by Pod.mu

	mu      sync.Mutex // guards the fields below
	users   int        // Writes under way
	dropped func()     // frees the memory when the last user ends

	damaged bool // see Pod.DistrustImage; guarded by Pod.mu
}

func newSnapshot(epoch job.Epoch) *snapshot { return &snapshot{mem: &memory.Epoch{}, epoch: epoch} }

// release gives the buffers to the next snapshot, at once or when a Write that
// still reads them ends.
func (s *snapshot) release() {
	s.brake.release()
	buffers := s.mem.Release()
	free := func() {
		buffers()
		closeImage(s.reader)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.users > 0 {
		s.dropped = free
		return
	}
	free()
}

// use keeps the memory until the returned function is called.
func (s *snapshot) use() func() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.users++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.users--
		if s.users == 0 && s.dropped != nil {
			s.dropped()
			s.dropped = nil
		}
	}
}

// used reports whether a Write is reading the memory or comparing its own snapshot with it.
func (s *snapshot) used() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.users > 0
}

// describe turns the inventory of descriptors into the vocabulary of images.
func (s *snapshot) describe(g *tree.Tree, t *fdtable.Table) {
	s.descs = t.Describe(s.images())
	inner := map[int]int{}
	for _, c := range s.procs {
		inner[c.pid] = c.image.PID
	}
	for _, c := range s.procs {
		if q := g.Known(c.pid); q != nil {
			c.image.PPID = inner[q.Parent]
		}
	}
}

// images returns the captured processes by our pids.
func (s *snapshot) images() map[int]*image.Process {
	all := map[int]*image.Process{}
	for _, c := range s.procs {
		all[c.pid] = &c.image
	}
	return all
}

// describeStreams fills the TCP ends in, once they are trimmed.
func (s *snapshot) describeStreams() {
	byCookie := map[uint64]stream.End{}
	for _, e := range s.record.Ends {
		byCookie[e.TCP.Cookie] = e
	}
	for i := range s.descs {
		d := &s.descs[i]
		if d.TCP == nil {
			continue
		}
		if e, ok := byCookie[d.TCP.Cookie]; ok {
			*d = e.Description()
		}
	}
}

// manifest returns the image's manifest, without what Writer.Commit sets.
func (s *snapshot) manifest(cfg Config, x Extra, files *inputs.Cache) (*image.Manifest, error) {
	host, err := image.LocalHost()
	if err != nil {
		return nil, err
	}
	m := &image.Manifest{
		Node: cfg.Node, Ranks: map[job.Rank]int{}, Descriptions: slices.Clone(s.descs),
		Stdio: x.Stdio, PMI: x.PMI, CPUs: x.CPUs, Host: host, Clock: s.clock, Dirs: s.dirs,
	}
	for _, o := range s.objects {
		m.Objects = append(m.Objects, o.Object)
	}
	m.SysV, m.Queues, m.Places, m.Deleted = s.sysv, s.queues, s.places, s.deleted
	for _, c := range s.procs {
		im := c.image
		if im.Exe, im.Maps, err = files.Identify(c.pid, &c.image); err != nil {
			return nil, fmt.Errorf("rank %d: %w", c.rank, err)
		}
		m.Processes = append(m.Processes, im)
		if im.PPID == 0 {
			m.Ranks[c.rank] = im.PID
		}
	}
	return m, nil
}

// adopted builds the snapshot of a pod that was rebuilt from r; built says that it
// has not run since.
func adopted(g *tree.Tree, r *image.Reader, rec *stream.Record, built bool) (*snapshot, error) {
	m := r.Manifest()
	s := &snapshot{mem: &memory.Epoch{}, epoch: m.Epoch, descs: slices.Clone(m.Descriptions), places: m.Places, queues: m.Queues, deleted: m.Deleted, dirs: m.Dirs, inputs: m.Inputs, record: rec, clock: m.Clock, whole: true, reader: r}
	pids, err := g.InnerPIDs()
	if err != nil {
		return nil, err
	}
	for i := range m.Processes {
		im := m.Processes[i]
		c := &captured{image: im, pid: pids[im.PID], rank: rankOf(m, im.PID)}
		if c.pid == 0 {
			return nil, fmt.Errorf("process %d of the image is not there any more", im.PID)
		}
		pr, err := r.Process(im.PID)
		if err != nil {
			return nil, err
		}
		c.pages = memory.FromImage(pr)
		s.procs = append(s.procs, c)
	}
	for i := range m.Objects {
		pr, err := r.Object(i + 1)
		if err != nil {
			return nil, err
		}
		s.objects = append(s.objects, &object{Object: m.Objects[i], pages: memory.FromImage(pr)})
	}
	if err := s.adoptFiles(built); err != nil {
		return nil, err
	}
	s.adoptSysV(m.SysV)
	s.adoptStreams()
	return s, nil
}

// adoptStreams gives the descriptions the identities that the connections have
// now: rec's ends come in the order of the descriptions.
func (s *snapshot) adoptStreams() {
	if s.record == nil {
		return
	}
	k := 0
	for i := range s.descs {
		if s.descs[i].TCP == nil || k >= len(s.record.Ends) {
			continue
		}
		s.descs[i].TCP = s.record.Ends[k].TCP
		k++
	}
}

// follow records the state of the connections after a rollback. The argument has the same ends as
// s.record, in the same order, with their new identities.
func (s *snapshot) follow(now *stream.Record) {
	ends := make(map[uint64]*image.TCPEnd, len(now.Ends))
	for i, e := range s.record.Ends {
		ends[e.TCP.Cookie] = now.Ends[i].TCP
	}
	for i := range s.descs {
		if t := s.descs[i].TCP; t != nil && ends[t.Cookie] != nil {
			s.descs[i].TCP = ends[t.Cookie]
		}
	}
	s.record = now
}

// rankOf returns the rank whose first process is pid, or that of the process'
// ancestor.
func rankOf(m *image.Manifest, pid int) job.Rank {
	for pid != 0 {
		for rank, first := range m.Ranks {
			if first == pid {
				return rank
			}
		}
		im := m.Process(pid)
		if im == nil {
			break
		}
		pid = im.PPID
	}
	return -1
}

// settle releases memory that the image now holds: all of it, or only what was never copied. From then
// on a rollback reads it from the image.
// Precondition: s has its reader.
func (s *snapshot) settle(all bool) error {
	for _, c := range s.procs {
		pr, err := s.reader.Process(c.image.PID)
		if err != nil {
			return err
		}
		c.pages.Settle(pr, all)
	}
	for i, o := range s.objects {
		pr, err := s.reader.Object(i + 1)
		if err != nil {
			return err
		}
		o.pages.Settle(pr, all)
	}
	return nil
}
