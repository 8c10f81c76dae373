package migrate

import (
	"context"
	"fmt"

	"github.com/lampause/lampause/internal/proc"
)

// zombies recreates the children of p that had ended and were not yet reaped.
func (b *builder) zombies(ctx context.Context, p *rebuilt) error {
	for _, z := range p.img.Zombies {
		if err := p.f.CloneEnded(ctx, z); err != nil {
			return fmt.Errorf("zombie %d: %w", z.PID, err)
		}
	}
	return nil
}

// inject carries out one system call in f.
func inject(ctx context.Context, f *proc.Frozen, nr uint64, args ...uint64) error {
	batch := f.Batch(f.Leader())
	batch.Call(nr, args...)
	return batch.Run(ctx)
}
