package pause

import (
	"context"
	"errors"

	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/socket"
)

// marks returns the TCP ends.
func (p *Pod) marks() []socket.Mark {
	if p.sockets == nil {
		return nil
	}
	return p.sockets.Marks()
}

// look takes the inventory of sockets and descriptors of the frozen processes.
func (p *Pod) look(ctx context.Context, obs *tree.Obstacles) (err error) {
	defer func() {
		if err != nil {
			err = errors.Join(err, p.tree.Hidden(err), p.closeInventory())
		}
	}()
	procs := p.tree.List()
	if err := p.tree.Check(obs); err != nil {
		return err
	}
	cfg := &p.cfg
	kinds := fdkind.Options{
		Root: cfg.Root, Stdio: cfg.Stdio, Servers: cfg.Servers, Sys: cfg.Sys, Streams: cfg.Streams, History: &p.history,
		Containers: p.tree.Containers,
	}
	for _, x := range p.externals {
		kinds.Externals = append(kinds.Externals, fdkind.External(x))
	}
	if p.committed != nil {
		kinds.Committed = p.committed.Shared.Descriptions
	}
	o := fdtable.Options{Options: kinds, Files: cfg.Files, Own: snapshot.Dirs(cfg.Own).Contain, Removed: cfg.Removed, HiddenLinks: cfg.HiddenLinks}
	if cfg.Streams != nil {
		o.ScanTCP = func(procs []socket.Process) (_ *socket.Set, err error) {
			scan := cfg.Streams.Scan
			if p.state.Phase == Stopped {
				scan = cfg.Streams.ScanForRestore
			}
			p.sockets, err = scan(ctx, procs)
			return p.sockets, err
		}
	}
	p.inventory, err = fdtable.Scan(ctx, o, procs, obs)
	return err
}

// closeInventory closes all our duplicates. The processes must still be frozen; otherwise a file that they close
// would stay open.
func (p *Pod) closeInventory() (err error) {
	if p.sockets != nil {
		err = p.sockets.Close()
	}
	if p.inventory != nil {
		p.inventory.Close()
	}
	p.sockets, p.inventory = nil, nil
	return err
}
