package migrate

import (
	"context"
	"fmt"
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
