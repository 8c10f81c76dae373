package memory

import (
	"context"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/meter"
)

// Load reads copies that are in an image into RAM, which checks every page. They are freed with s.
//
// Expected errors: ErrBudget; those of image.PageReader.ReadRun.
func (g *Pool) Load(ctx context.Context, s *Epoch, copies []*Copy) error {
	var total int64
	for _, c := range copies {
		total += c.Bytes()
	}
	if 2*total > g.room() { // the processes may have freed theirs
		return ErrBudget
	}
	s.pool = g
	for _, c := range copies {
		from, ok := c.pages.(*stored)
		if !ok {
			continue
		}
		buf, err := g.takeBuffer(int(c.Bytes()))
		if err != nil {
			return err
		}
		m, runs := newRAMCopy(from.list, buf), from.r.Runs()
		err = spread(ctx, image.Workers(), len(runs), func(i int) error {
			if !runs[i].Zero {
				defer meter.From(ctx).Add(runs[i].Len())
			}
			return from.r.ReadRun(runs[i], m.view(rangeOfRun(runs[i])))
		})
		if err != nil {
			g.giveBuffer(buf)
			return err
		}
		c.pool, c.pages, s.objects = g, m, append(s.objects, c)
	}
	return nil
}
