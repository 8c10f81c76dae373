package cli

import (
	"context"
	"slices"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
)

// awaited is the work of a cluster for which a command waits.
type awaited struct {
	job    job.ID
	nodes  []job.NodeID // instead of job: those that are drained
	stores bool         // the checkpoint also goes to a shared directory
}

// showProgress shows the progress of w until stop is called.
func (a *App) showProgress(ctx context.Context, w awaited) (stop func()) {
	d, err := a.Dirs()
	if err != nil {
		return func() {}
	}
	c := d.Client() // without notices: the command's own request brings them
	title := "job " + w.job.String()
	if w.job == 0 {
		title = "drain " + foldNodes(w.nodes)
	}
	return a.ProgressLine().Show(ctx, title, func(ctx context.Context) ([]meter.Reading, bool) {
		p, err := c.Progress(ctx, w.job, w.nodes)
		return w.stages(p), err == nil
	})
}

// stages adds to the cluster's answer what only this command knows to be ahead.
func (w awaited) stages(p control.Progress) (all []meter.Reading) {
	for _, s := range p.Steps {
		all = append(all, meter.Reading{Stage: meter.Stage(s.Stage), Done: s.Done, Total: s.Total})
	}
	find := func(stage meter.Stage) int {
		return slices.IndexFunc(all, func(r meter.Reading) bool { return r.Stage == stage })
	}
	if written := find(meter.Write); w.stores && written >= 0 && find(meter.Store) < 0 {
		all = append(all, meter.Reading{Stage: meter.Store, Total: all[written].Total})
	}
	return all
}

// drain gives the order, and shows its progress.
func (a *App) drain(ctx context.Context, c *control.Client, order control.Drain) (control.Drained, error) {
	defer a.showProgress(ctx, awaited{nodes: order.Nodes})()
	return c.Drain(ctx, order)
}
