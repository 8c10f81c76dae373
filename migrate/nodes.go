package migrate

import (
	"context"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/placement"
)

// frozenOf returns the processes as package placement wants them.
func frozenOf(procs []*rebuilt) (list []placement.Process) {
	for _, p := range procs {
		list = append(list, placement.Process{PID: p.f.PID, Image: p.img})
	}
	return list
}

// settlePages has the NUMA nodes follow the threads, whose processors are known by now. It changes the manifest
// itself, which a later rollback in place uses too. It gives up when it stalls for half of the time that is left.
func settlePages(ctx context.Context, b *builder) {
	placement.Translate(b.m)
	if end, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = progress.WithTimeout(ctx, time.Until(end)/2)
		defer cancel()
	}
	own := func(p placement.Process) []kernel.Range {
		pages, err := b.r.Process(p.Image.PID)
		if err != nil {
			return nil
		}
		data, zeroes := toStore(p.Image, pages)
		if s := b.cfg.Standby; b.cfg.Hollow && s.held[p.Image.PID] != nil {
			data = append(data, s.held[p.Image.PID].present...)
		}
		return kernel.Joined(slices.Concat(data, zeroes))
	}
	placement.Settle(ctx, frozenOf(b.out.procs), b.m.Objects, own, func(id int) []kernel.Range {
		pages, err := b.r.Object(id)
		if err != nil || b.m.Objects[id-1].Placement == nil {
			return nil
		}
		kept, _ := objectContents(ctx, &b.cfg, &b.m.Objects[id-1], pages)
		return kept
	})
}

// seatThreads has threads that are not bound to a NUMA node continue on the one where they ran, near their pages.
func seatThreads(ctx context.Context, b *builder) error {
	seats := placement.Seats(frozenOf(b.out.procs))
	if len(seats) == 0 {
		return nil
	}
	return b.each(ctx, func(ctx context.Context, p *rebuilt) error { return process.Seat(ctx, p.f, seats) })
}
