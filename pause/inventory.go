package pause

import (
	"context"
	"errors"

	"github.com/lampause/lampause/internal/state/fdkind"
	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/snapshot"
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

// marks returns the TCP ends.
func (r *inventory) marks() []stream.Mark {
	if r.set == nil {
		return nil
	}
	return r.set.Marks()
}

// look takes the inventory of sockets and descriptors of the frozen processes.
func (p *Pod) look(ctx context.Context, obs *tree.Obstacles) (_ *inventory, err error) {
	r := &inventory{}
	defer func() {
		if err != nil {
			err = errors.Join(err, p.tree.Hidden(err), r.close())
		}
	}()
	procs := p.tree.List()
	if p.cfg.Streams != nil {
		if r.set, err = p.cfg.Streams.Scan(ctx, streamProcesses(procs)); err != nil {
			return nil, err
		}
		for _, o := range r.set.Obstacles() {
			obs.List, obs.Retry = append(obs.List, o.String()), obs.Retry && o.Retry
		}
	}
	if err := p.tree.Check(obs); err != nil {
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
		kinds.Committed = p.committed.Shared.Descriptions
	}
	r.files, err = fdtable.Scan(ctx, fdtable.Options{Options: kinds, Files: cfg.Files, Own: snapshot.Dirs(cfg.Own).Contain, Removed: cfg.Removed}, procs, obs)
	if err != nil {
		return nil, err
	}
	return r, nil
}

func streamProcesses(procs []*tree.Process) []stream.Process {
	out := make([]stream.Process, len(procs))
	for i, q := range procs {
		out[i] = stream.Process{PID: q.PID, Rank: q.Rank}
	}
	return out
}

func (p *Pod) closeInventory() error {
	err := p.inventory.close()
	p.inventory = nil
	return err
}
