package migrate

import (
	"context"
	"fmt"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/xsave"
)

// checkRegisters refuses a processor on which the program would overflow its buffers for registers.
func (b *builder) checkRegisters(_ context.Context, p *rebuilt) error {
	if slices.Contains(b.m.Host.CPU, "xsavec") {
		return nil
	}
	here, err := p.f.XState(p.f.Leader())
	if err != nil {
		return err
	}
	if err := xsave.CheckLazyBinding(p.img.Threads[0].XState, here); err != nil {
		return fmt.Errorf("%w: %w; restart on the CPU model of the checkpoint", image.ErrMismatch, err)
	}
	return nil
}
