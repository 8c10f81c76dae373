package migrate

import (
	"context"
	"fmt"
	"slices"

	"github.com/lampause/lampause/process/proctree"
)

// zombies recreates the children of p that had ended and were not yet reaped, unless the skeleton has them.
func (b *builder) zombies(ctx context.Context, p *rebuilt) error {
	for _, z := range p.img.Zombies {
		if slices.ContainsFunc(b.tree, func(q proctree.Process) bool { return q.PID == z.PID }) {
			continue
		}
		if err := p.f.CloneEnded(ctx, z); err != nil {
			return fmt.Errorf("zombie %d: %w", z.PID, err)
		}
	}
	return nil
}
