package pause

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/job"
)

const (
	opFreezeCheckpoint = podapi.OpFreeze
	opResume           = podapi.OpResume
)

// snapshot is the state of all processes of a pod at an epoch.
type snapshot struct {
	resident int64  // bytes that the processes had at the freeze
	claim    *claim // until it is written; may be nil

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
	lean    bool          // memory is short: processes are copied only if they cannot be forked
	reader  *image.Reader // of the image, when memory is kept there
	opening *opening      // of reader, while it is under way; guarded by Pod.mu

	later   *background               // copying after the stall; nil for none
	brake   *brake                    // while an image is written from a fork, or is lean; nil for none
	writes  []context.CancelCauseFunc // end the Writes; guarded by Pod.mu
	copies  *errgroup.Group
	copyCtx context.Context //nolint:containedctx // of copies
	cancel  context.CancelFunc

	mu       sync.Mutex // guards the fields below
	users    int        // Writes under way
	dropped  func()     // frees the memory when the last user ends
	room     int64      // bytes that forks of this checkpoint may still need
	standing string     // why the processes stay frozen until the image is written; "" when they need not

	damaged bool // see Pod.DistrustImage; guarded by Pod.mu
}

func newSnapshot(epoch job.Epoch) *snapshot { return &snapshot{epoch: epoch} }

// startCopies prepares the group of memory copies. They outlive the step that starts them, but keep its
// context's values.
func (s *snapshot) startCopies(ctx context.Context) {
	var cctx context.Context
	cctx, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	s.copies, s.copyCtx = errgroup.WithContext(cctx)
}

// waitCopies waits for the memory copies, once.
func (s *snapshot) waitCopies() error {
	if s.copies == nil {
		return nil
	}
	err := s.copies.Wait()
	s.copies = nil
	s.cancel()
	if err != nil {
		return fmt.Errorf("copy memory: %w", err)
	}
	return nil
}

// dropCopies ends memory copies that are still under way. They read from frozen processes, so call it
// before the processes resume.
func (s *snapshot) dropCopies() {
	if s.copies != nil {
		s.cancel()
		_ = s.waitCopies() // what is dropped need not be whole
	}
}

// release gives the buffers to the next snapshot, at once or when a Write that
// still reads them ends.
func (s *snapshot) release(g *group) {
	s.dropCopies()
	s.endForks()
	s.letGo(true)
	s.brake.release()
	s.claim.release()
	free := func() {
		for _, c := range s.procs {
			if c.pages == nil {
				continue
			}
			if m, ok := c.pages.(*memory); ok {
				if m.scan == 0 {
					g.giveBuffer(m.buf)
				} else {
					g.giveCopy(m)
				}
				continue
			}
			c.pages.free()
		}
		for _, o := range s.objects {
			if m, ok := o.pages.(*memory); ok {
				g.giveBuffer(m.buf)
			}
		}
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
func (s *snapshot) describe(g *group, t *fileTable) {
	s.descs = make([]image.Description, len(t.descs))
	for i, d := range t.descs {
		s.descs[i] = d.Description
	}
	inner := map[int]int{}
	for _, c := range s.procs {
		inner[c.pid] = c.image.PID
	}
	for _, c := range s.procs {
		if q := g.Known(c.pid); q != nil {
			c.image.PPID = inner[q.Parent]
		}
		c.image.FDs, c.image.Locks, c.image.Terminal = nil, t.processLocks(c.pid), ptyID(t.control[c.pid])
		c.image.Leases = t.leases(c.pid)
		for _, o := range t.files {
			if o.p.PID == c.pid {
				c.image.FDs = append(c.image.FDs, image.FD{
					Num: o.num, CloExec: o.info.Flags&unix.O_CLOEXEC != 0, Desc: o.desc,
				})
			}
		}
	}
	s.describeFronts(t)
	for i := range s.descs {
		if s.descs[i].Kind == image.FDTCP {
			s.descs[i].TCP = &image.TCPEnd{Cookie: cookieOf(t.descs[i].id.name)}
		}
	}
}

func cookieOf(name string) uint64 {
	var n uint64
	_, _ = fmt.Sscanf(name, "%d", &n) // written by identifySocket
	return n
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
func (s *snapshot) manifest(cfg Config, x Extra, files *identities) (*image.Manifest, error) {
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
		if im.Exe, im.Maps, err = files.identifyFiles(c); err != nil {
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
func adopted(g *group, r *image.Reader, rec *stream.Record, built bool) (*snapshot, error) {
	m := r.Manifest()
	s := &snapshot{epoch: m.Epoch, descs: slices.Clone(m.Descriptions), places: m.Places, queues: m.Queues, deleted: m.Deleted, dirs: m.Dirs, inputs: m.Inputs, record: rec, clock: m.Clock, whole: true, reader: r}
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
		c.pages = newStored(pr)
		s.procs = append(s.procs, c)
	}
	for i := range m.Objects {
		pr, err := r.Object(i + 1)
		if err != nil {
			return nil, err
		}
		s.objects = append(s.objects, &object{Object: m.Objects[i], pages: newStored(pr)})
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
