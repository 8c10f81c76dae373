package pause

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/socket"
)

// freeze stops the ranks for a checkpoint, a recovery or a suspension.
func (p *Pod) freeze(ctx context.Context, e Event, r *Report) error {
	begin := time.Now()
	limit := time.Duration(0) // a recovery waits
	if e.Op == podapi.OpFreeze {
		if err := p.tree.CheckSettled(); err != nil {
			return err
		}
		limit = tree.StopLimit
	} else {
		p.tree.ForgetDeaths()
	}
	gone, err := p.tree.Freeze(ctx, limit)
	r.LostRanks = gone
	r.TimesMS["stop"] = timing.MS(time.Since(begin))
	if err != nil || e.Op != podapi.OpFreeze { // a recovery ends the requests of io_submit in FreeFiles
		return err
	}
	obs := &tree.Obstacles{Retry: true}
	if err := p.tree.AwaitAIO(ctx, obs); err != nil {
		return errors.Join(err, p.endStall(ctx))
	}
	for _, rank := range gone {
		obs.List = append(obs.List, fmt.Sprintf("rank %d has ended", rank))
	}
	if err = p.look(ctx, obs); err == nil {
		if p.inventory.NetlinkStuck(time.Now()) {
			obs.Retry = false
		}
		err = obs.Err()
	}
	if err == nil {
		err = p.sharing.Mark(p.inventory)
	}
	if err = p.blameDeath(err); err != nil {
		return errors.Join(err, p.endStall(ctx))
	}
	mem, resident := p.pool.Begin(p.cfg.imageOf(e.Epoch))
	p.tentative = &keptEpoch{Snapshot: &snapshot.Snapshot{Tree: p.tree, Memory: mem}, epoch: e.Epoch}
	r.Marks, r.Bytes, r.Locks = p.marks(), resident+p.cfg.Scratch.Effort(), locksOf(p.inventory.Files)
	return nil
}

// blameDeath returns the refusal for a frozen process that has been killed, or else err, which may follow from that.
func (p *Pod) blameDeath(err error) error { return cmp.Or(p.tree.CheckAlive(), err) }

// endStall closes our duplicates and resumes the ranks.
func (p *Pod) endStall(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	err := p.closeInventory()
	if p.tentative != nil {
		p.tentative.Memory.LetGo(false)
	}
	defer p.lingered()
	return errors.Join(err, p.tree.Thaw(ctx))
}

// captureSend captures everything but receive queues.
func (p *Pod) captureSend(ctx context.Context, r *Report) (err error) {
	o := p.cfg.snapshotOptions()
	o.Unbuffered = p.thrift.left > 0
	if before := p.committed; before != nil && !before.used() {
		o.Committed, o.Shares = before.Memory, !before.damaged
	}
	if o.SharedPaths, err = p.sharing.Paths(); err != nil {
		return err
	}
	if err := p.tentative.CaptureSend(ctx, p.inventory, o, r.TimesMS); err != nil {
		return p.blameDeath(err)
	}
	r.Marks = p.marks()
	return nil
}

// captureRecv captures receive queues and waits for memory.
func (p *Pod) captureRecv(ctx context.Context, r *Report) error {
	begin := time.Now()
	if err := p.tentative.CaptureRecv(ctx, p.inventory); err != nil {
		return p.blameDeath(err)
	}
	r.Marks = p.marks()
	r.TimesMS["recv_queues"] = timing.MS(time.Since(begin))
	begin = time.Now()
	var err error
	if r.Bytes, r.Copied, r.Backing, err = p.tentative.Memory.Wait(); err != nil {
		return p.blameDeath(err)
	}
	r.Bytes += p.tentative.Scratch.Bytes()
	r.TimesMS["copy"] = timing.MS(time.Since(begin))
	if why := p.tentative.Memory.Held(); why != "" {
		r.Held, r.Backing = true, "held: "+why
	}
	p.tentative.whole = true
	return nil
}

// thaw ends a stall. The streams are trimmed when the ranks run again.
func (p *Pod) thaw(ctx context.Context, e Event, a args, r *Report) error {
	stand := e.Op == podapi.OpResume && p.mustStand()
	if stand && p.cfg.Lingered == nil {
		return fmt.Errorf("epoch %d is nowhere but in the frozen processes, write it first: %w", e.Epoch, ErrOrder)
	}
	var unsettled error
	if e.Op == podapi.OpResume {
		unsettled = p.settleStreams(ctx, a, r)
	}
	if errors.Is(unsettled, socket.ErrTorn) {
		p.state.Phase = Torn
		return unsettled
	}
	if e.Op == podapi.OpResume && p.tentative != nil && !p.state.Written { // all pods of the job have been read
		unsettled = p.blameDeath(unsettled)
	}
	var err error
	if snap := p.tentative; stand {
		time.AfterFunc(p.writeDue, func() { p.stopWaiting(snap, false) })
		r.Held, err = true, p.linger()
	} else {
		err = p.endStall(ctx)
	}
	r.TimesMS["thaw"] = 0
	if err != nil || e.Op != podapi.OpResume || p.tentative == nil { // committed before they went on
		return err
	}
	if err = unsettled; err == nil {
		err = p.tentative.Pair(a.peers)
	}
	if err != nil {
		p.tentative.whole = false
	}
	return err
}

// preflight stops the processes for a moment and looks for obstacles.
func (p *Pod) preflight(ctx context.Context) (_ *Report, err error) {
	gone, err := p.tree.Freeze(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, p.endStall(ctx)) }()
	obs := &tree.Obstacles{}
	for _, rank := range gone {
		obs.List = append(obs.List, fmt.Sprintf("rank %d has ended", rank))
	}
	if err := p.look(ctx, obs); err != nil {
		return nil, err
	}
	if err := p.inventory.Capture(ctx, obs); err != nil {
		return nil, err
	}
	unfit := &tree.Obstacles{}
	for _, q := range p.tree.List() {
		maps, err := p.pool.Maps(q)
		if err != nil {
			return nil, err
		}
		if err := snapshot.Check(ctx, q, maps, p.inventory, unfit); err != nil {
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
	p.committed.release()
	p.committed = nil
	p.pool.AwaitHugePages()
	p.tree.Close()
	p.pool.Close()
	p.cfg.Scratch.Close()
	return err
}

// settleStreams captures the bytes in flight, at the end of a stall. Sockets that lead to relays
// do not change the epoch: a rollback finds the epoch's sockets closed.
//
// Expected errors: those of socket.Set.Settle.
func (p *Pod) settleStreams(ctx context.Context, a args, r *Report) (err error) {
	snap := p.tentative
	if snap == nil || snap.Record == nil || p.sockets == nil {
		return nil
	}
	begin := time.Now()
	err = p.sockets.Settle(ctx, snap.Record, a.peers, socket.Settling{
		Name: strconv.FormatUint(uint64(snap.epoch), 10),
		Replace: func(ctx context.Context, sockets map[uint64]int) error {
			files := make(map[uint64]*fdstore.File, len(sockets))
			for cookie, fd := range sockets {
				files[cookie] = fdstore.Lent(fd)
			}
			return replaceSockets(ctx, p.inventory, snap, files)
		},
	})
	if len(a.peers) > 0 {
		r.TimesMS["settle"] = timing.MS(time.Since(begin))
	}
	return err
}
