package pause

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/internal/state/fdkind"
	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
)

// inventory is what a stall holds besides the frozen processes.
type inventory struct {
	set   *stream.Set // nil without Streams
	files *fdtable.Table
}

// close closes all our duplicates. The processes must still be frozen; otherwise a file that they close
// would stay open.
func (r *inventory) close() error {
	if r == nil {
		return nil
	}
	var err error
	if r.set != nil {
		err = r.set.Close()
	}
	if r.files != nil {
		r.files.Close()
	}
	return err
}

// look takes the inventory of sockets and descriptors of the frozen processes.
func (p *Pod) look(ctx context.Context, obs *tree.Obstacles) (_ *inventory, err error) {
	r := &inventory{}
	defer func() {
		if err != nil {
			err = errors.Join(err, p.group.Hidden(err), r.close())
		}
	}()
	procs := p.group.List()
	if p.cfg.Streams != nil {
		if r.set, err = p.cfg.Streams.Scan(ctx, streamProcesses(procs)); err != nil {
			return nil, err
		}
		for _, o := range r.set.Obstacles() {
			obs.List, obs.Retry = append(obs.List, o.String()), obs.Retry && o.Retry
		}
	}
	if err := p.group.Check(obs); err != nil {
		return nil, err
	}
	cfg := &p.cfg
	kinds := fdkind.Options{
		Root: cfg.Root, Stdio: cfg.Stdio, Servers: cfg.Servers, Sys: cfg.Sys, Streams: cfg.Streams, Set: r.set, History: &p.history,
	}
	for _, x := range p.externals {
		kinds.Externals = append(kinds.Externals, fdkind.External(x))
	}
	if p.committed != nil {
		kinds.Committed = p.committed.descs
	}
	r.files, err = fdtable.Scan(ctx, fdtable.Options{Options: kinds, Files: cfg.Files, Own: ownDirs(cfg.Own).owns, Removed: cfg.Removed}, procs, obs)
	return r, err
}

func streamProcesses(procs []*tree.Process) []stream.Process {
	out := make([]stream.Process, len(procs))
	for i, q := range procs {
		out[i] = stream.Process{PID: q.PID, Rank: q.Rank}
	}
	return out
}

// freeze stops the ranks for a checkpoint, a recovery or a suspension.
func (p *Pod) freeze(ctx context.Context, e Event, r *Report) error {
	begin := time.Now()
	limit := time.Duration(0) // a recovery waits
	if e.Op == opFreezeCheckpoint {
		limit = tree.StopLimit
	}
	gone, err := p.group.Freeze(ctx, limit)
	r.LostRanks = gone
	r.TimesMS["stop"] = timing.MS(time.Since(begin))
	if err != nil || e.Op != opFreezeCheckpoint { // a recovery ends the requests of io_submit in freeFiles
		return err
	}
	obs := &tree.Obstacles{Retry: true}
	if err := p.group.AwaitAIO(ctx, obs); err != nil {
		return errors.Join(err, p.endStall(ctx))
	}
	for _, rank := range gone {
		obs.List = append(obs.List, fmt.Sprintf("rank %d has ended", rank))
	}
	p.inventory, err = p.look(ctx, obs)
	if err == nil {
		if p.inventory.files.NetlinkStuck(time.Now()) {
			obs.Retry = false
		}
		err = obs.Err()
	}
	if err != nil {
		return errors.Join(err, p.endStall(ctx))
	}
	if p.inventory.set != nil {
		r.Marks = p.inventory.set.Marks()
	}
	p.tentative = newSnapshot(e.Epoch)
	p.tentative.mem, r.Bytes = p.pool.Begin()
	return nil
}

// endStall closes our duplicates and resumes the ranks.
func (p *Pod) endStall(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	err := p.closeInventory()
	if p.tentative != nil {
		p.tentative.mem.LetGo(false)
	}
	return errors.Join(err, p.group.Thaw(ctx), p.lingered(ctx))
}

func (p *Pod) closeInventory() error {
	err := p.inventory.close()
	p.inventory = nil
	return err
}

// captureSend captures everything but receive queues; memory is still being
// copied when it returns.
func (p *Pod) captureSend(ctx context.Context, r *Report) error {
	snap := p.tentative
	obs := &tree.Obstacles{Retry: true}
	procs := p.group.List()
	done, err := snap.mem.Start(ctx, p.thrift.left > 0, r.TimesMS)
	if err != nil {
		return err
	}
	defer done()
	snap.procs = make([]*captured, len(procs))
	var eg errgroup.Group
	var mu sync.Mutex // guards obs and r
	if p.inventory.set != nil {
		eg.Go(func() error {
			begin := time.Now()
			err := refusalOf(p.inventory.set.CaptureSend(ctx))
			mu.Lock()
			defer mu.Unlock()
			r.TimesMS["send_queues"] = timing.MS(time.Since(begin))
			return err
		})
	}
	eg.Go(func() error {
		local := &tree.Obstacles{Retry: true}
		begin := time.Now()
		err := p.inventory.files.Capture(ctx, local)
		if err == nil && len(local.List) == 0 && p.cfg.Files != job.FilesSave {
			p.inventory.files.Stamp()
		}
		mu.Lock()
		r.TimesMS["files"] = timing.MS(time.Since(begin))
		defer mu.Unlock()
		obs.Join(local)
		return err
	})
	for i, q := range procs {
		c, times := &captured{pid: q.PID, rank: q.Rank}, timing.Parts{}
		snap.procs[i] = c
		eg.Go(func() error {
			local := &tree.Obstacles{Retry: true}
			// Run it all on the tracer's thread: switching threads costs more than it would save.
			err := local.Unsupported(q, q.Tracer.Do(func() error { return p.captureOne(ctx, q, c, local, times) }))
			mu.Lock()
			defer mu.Unlock()
			obs.Join(local)
			timing.Parts(r.TimesMS).Merge(times)
			if err != nil {
				return fmt.Errorf("rank %d: %w", q.Rank, err)
			}
			return nil
		})
	}
	if err := errors.Join(eg.Wait(), obs.Err()); err != nil {
		snap.mem.LetGo(false)
		return err
	}
	if err := newCapture(&p.cfg, p.group, snap, p.inventory.files).run(ctx, procs, r); err != nil {
		snap.mem.LetGo(false)
		return err
	}
	if p.inventory.set != nil {
		r.Marks = p.inventory.set.Marks()
	}
	return nil
}

// captureOne starts the copy of a process' memory and describes it meanwhile.
func (p *Pod) captureOne(ctx context.Context, q *tree.Process, c *captured, obs *tree.Obstacles, times timing.Parts) (err error) {
	describe := func(maps []proc.Map) error { return captureMaps(q, c, maps, p.inventory.files, obs) }
	if c.pages, err = p.tentative.mem.Process(ctx, q, &c.image, describe, obs, times); err != nil || c.pages == nil {
		return err
	}
	begin := time.Now()
	err = captureProcess(ctx, q, c)
	times["state"] = timing.MS(time.Since(begin))
	return err
}

// captureRecv captures receive queues and waits for memory.
func (p *Pod) captureRecv(ctx context.Context, r *Report) error {
	begin := time.Now()
	if p.inventory.set != nil {
		if err := p.inventory.set.CaptureRecv(ctx); err != nil {
			return err
		}
		rec, err := p.inventory.set.Record()
		if err != nil {
			return err
		}
		p.tentative.record = rec
		p.inventory.files.PinSockets()
		r.Marks = p.inventory.set.Marks()
	}
	r.TimesMS["recv_queues"] = timing.MS(time.Since(begin))
	begin = time.Now()
	var err error
	if r.Bytes, r.Copied, r.Backing, err = p.tentative.mem.Wait(); err != nil {
		return err
	}
	r.TimesMS["copy"] = timing.MS(time.Since(begin))
	if why := p.tentative.mem.Held(); why != "" {
		r.Held, r.Backing = true, "held: "+why
	}
	p.tentative.whole = true
	return nil
}

// thaw ends a stall. The streams are trimmed when the ranks run again.
func (p *Pod) thaw(ctx context.Context, e Event, a args, r *Report) error {
	stand := e.Op == opResume && p.mustStand()
	if stand && p.cfg.Lingered == nil {
		return fmt.Errorf("epoch %d is nowhere but in the frozen processes, write it first: %w", e.Epoch, ErrOrder)
	}
	var unsettled error
	if e.Op == opResume {
		unsettled = p.settleStreams(ctx, a, r)
	}
	if errors.Is(unsettled, stream.ErrTorn) {
		p.state.Phase = Torn
		return unsettled
	}
	if e.Op == opResume && p.tentative != nil && !stand {
		stand = p.startBrake()
	}
	if snap := p.tentative; stand || e.Op == opResume && snap != nil && snap.brake != nil {
		time.AfterFunc(p.writeDue, func() { p.stopWaiting(snap, false) })
	}
	var err error
	if stand {
		r.Held, err = true, p.linger()
	} else {
		err = p.endStall(ctx)
	}
	r.TimesMS["thaw"] = 0
	if err != nil || e.Op != opResume || p.tentative == nil { // committed before they went on
		return err
	}
	if err = unsettled; err == nil {
		err = p.tentative.pair(a.peers)
	}
	if err != nil {
		p.tentative.whole = false
		return err
	}
	p.tentative.mem.CopyLater(ctx)
	return nil
}

// pair completes the connections with what their other ends had received, once.
func (s *snapshot) pair(peers []stream.Mark) error {
	if s.record == nil || s.paired {
		return nil
	}
	if err := s.record.Trim(peers); err != nil {
		return fmt.Errorf("%w", refusalOf(err))
	}
	s.describeStreams()
	s.paired = true
	return nil
}

// refusalOf turns a refusal of the streams into ours.
func refusalOf(err error) error {
	var s *stream.Refusal
	if !errors.As(err, &s) {
		return err
	}
	r := &Refusal{Retry: s.Retry()}
	for _, o := range s.Obstacles {
		r.Obstacles = append(r.Obstacles, o.String())
	}
	return r
}

// dropTentative forgets the tentative epoch.
func (p *Pod) dropTentative() {
	if p.tentative != nil {
		p.tentative.release()
		p.tentative = nil
	}
	p.state.Tentative, p.state.Written = 0, false
}

// commit makes the tentative epoch the committed epoch.
func (p *Pod) commit() {
	if p.tentative == nil {
		return
	}
	if p.committed != nil {
		p.committed.release()
	}
	p.thrift.committed()
	p.committed, p.tentative = p.tentative, nil
	p.state.Committed, p.state.Tentative, p.state.Written = p.committed.epoch, 0, false
}

// adopt takes over a pod that was rebuilt from an image.
func (p *Pod) adopt(a args) error {
	rec := a.record
	if rec == nil && p.cfg.Streams != nil {
		rec = stream.FromDescriptions(a.reader.Manifest().Descriptions)
	}
	snap, err := adopted(p.group, a.reader, rec, a.record != nil)
	if err != nil {
		return err
	}
	if p.committed != nil {
		p.committed.release()
	}
	p.committed = snap
	return nil
}

// preflight stops the processes for a moment and looks for obstacles.
func (p *Pod) preflight(ctx context.Context) (_ *Report, err error) {
	gone, err := p.group.Freeze(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, p.endStall(ctx)) }()
	obs := &tree.Obstacles{}
	for _, rank := range gone {
		obs.List = append(obs.List, fmt.Sprintf("rank %d has ended", rank))
	}
	if p.inventory, err = p.look(ctx, obs); err != nil {
		return nil, err
	}
	if err := p.inventory.files.Capture(ctx, obs); err != nil {
		return nil, err
	}
	unfit := &tree.Obstacles{}
	for _, q := range p.group.List() {
		c := &captured{pid: q.PID, rank: q.Rank}
		maps, err := p.pool.Maps(q)
		if err != nil {
			return nil, err
		}
		if err := captureMaps(q, c, maps, p.inventory.files, unfit); err != nil {
			return nil, err
		}
		if err := unfit.Unsupported(q, captureProcess(ctx, q, c)); err != nil {
			return nil, err
		}
	}
	slices.Sort(unfit.List)
	obs.List = append(obs.List, unfit.List...)
	slices.Sort(obs.List)
	return &Report{Obstacles: obs.List, Unfit: unfit.List}, nil
}

// Close ends the tracers and frees all copies. The ranks run on, even if they were frozen. Call it when
// they are gone, or to detach from them for good.
func (p *Pod) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	err := p.endStall(context.Background())
	p.dropTentative()
	if p.committed != nil {
		p.committed.release()
		p.committed = nil
	}
	p.group.Close()
	p.pool.Close()
	return err
}

// settleStreams captures the promoted connections and promotes others, at the end of a stall. The new
// sockets do not change the epoch: a rollback finds the epoch's sockets closed.
//
// Expected errors: those of stream.Set.Settle.
func (p *Pod) settleStreams(ctx context.Context, a args, r *Report) (err error) {
	snap := p.tentative
	if snap == nil || snap.record == nil || p.inventory == nil || p.inventory.set == nil {
		return nil
	}
	begin := time.Now()
	r.Promoted, err = p.inventory.set.Settle(ctx, snap.record, a.peers, stream.Settling{
		Name: strconv.FormatUint(uint64(snap.epoch), 10), Promote: a.promote,
		Replace: p.inventory.files.ReplaceSockets,
	})
	if r.Promoted > 0 {
		r.TimesMS["settle"] = timing.MS(time.Since(begin))
	}
	return err
}
