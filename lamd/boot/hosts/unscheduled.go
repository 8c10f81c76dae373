package hosts

import (
	"context"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/job"
)

// drainUnscheduled keeps ranks away from the new nodes whose lines say schedule=no, and updates the list of nodes.
func (b *boot) drainUnscheduled(ctx context.Context, nodes *[]control.Node) error {
	ctx, cancel := context.WithTimeout(ctx, startMax)
	defer cancel()
	for _, h := range b.hosts {
		if h.runs || !h.entry.Unscheduled {
			continue
		}
		node := job.NodeID(h.entry.Host)
		if err := h.s.ask(ctx, doDrain, drainOrder{node, h.facts.Dirs}, nodes); err != nil {
			return err
		}
	}
	return nil
}

type drainOrder struct {
	Node job.NodeID `json:"node"`
	Dirs paths.Dirs `json:"dirs"`
}

func (o drainOrder) run(ctx context.Context) ([]control.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, startMax)
	defer cancel()
	c := control.NewClient(func() []string { return []string{o.Dirs.NodeSocket(o.Node)} }, o.Dirs.Runtime)
	if _, err := c.Drain(ctx, control.Drain{Nodes: []job.NodeID{o.Node}}); err != nil {
		return nil, err
	}
	return c.Nodes(ctx)
}
