package memory

import (
	"context"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/meter"
)

// Load reads copies that are in an image into RAM, which checks every page. They are freed with s.
//
// Expected errors: ErrBudget; those of image.PageReader.ReadRun.
func (g *Pool) Load(ctx context.Context, s *Epoch, copies []*Copy) error {
	var total int64
	for _, c := range copies {
		total += c.Bytes()
	}
	var room budget
	if room.set(g, 0); !room.take(2 * total) { // the processes may have freed theirs
		return ErrBudget
	}
	s.pool = g
	for _, c := range copies {
		if c.file == nil || c.ram != nil {
			continue
		}
		m, runs := newRAMCopy(c.runs, &buffer{}), c.file.Runs()
		if err := g.resize(m.buf, c.Bytes(), room.most); err != nil {
			return err
		}
		err := spread(ctx, image.Workers(), len(runs), func(i int) error {
			if !runs[i].Zero {
				defer meter.From(ctx).Add(runs[i].Len())
			}
			return c.file.ReadRun(runs[i], m.view(rangeOfRun(runs[i])))
		})
		if c.pool, c.ram = g, m; err != nil {
			c.giveBuffer()
			return err
		}
		s.loaded = append(s.loaded, c)
	}
	return nil
}
