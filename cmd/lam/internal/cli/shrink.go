package cli

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/local"
)

const shrinkLong = `Take hosts out of a running cluster. Their ranks move first, as with "lam drain", and
then their daemons end. Run it on another host, as the user who booted the cluster.

A host stays, drained, if its ranks cannot move, if it has the only image of some
ranks, or if its vote is needed for a quorum. Images remain on a removed host until
"lam halt --purge -H HOST".`

func newShrink(a *App) *cobra.Command {
	return &cobra.Command{
		Use:     "shrink HOST...",
		Short:   "Take hosts out of the cluster",
		Long:    shrinkLong,
		Example: "  lam shrink h3",
		Args:    atLeastOne("HOST"),
		RunE: func(cmd *cobra.Command, args []string) error {
			order := control.Drain{}
			for _, h := range args {
				order.Nodes = append(order.Nodes, job.NodeID(h))
			}
			c, err := a.Client()
			if err != nil {
				return err
			}
			nodes, err := c.Nodes(cmd.Context())
			if err != nil {
				return err
			}
			if err := a.mayLeave(order.Nodes, nodes); err != nil {
				return err
			}
			done, err := a.drain(cmd.Context(), c, order)
			if err == nil {
				err = a.printer().showDrained(order, done)
			}
			if err != nil {
				return err
			}
			for _, n := range order.Nodes {
				if lerr := c.Leave(cmd.Context(), n); lerr != nil {
					err = errors.Join(err, fmt.Errorf("%s stays, drained (`lam drain --off %s` takes it back): %w", n, n, lerr))
					continue
				}
				a.Note("%s has left the cluster", n)
			}
			return err
		},
	}
}

// mayLeave refuses, before any rank is moved, nodes that are not live hosts and the host that the command
// runs on.
func (a *App) mayLeave(leaving []job.NodeID, nodes []control.Node) error {
	d, err := a.Dirs()
	if err != nil {
		return err
	}
	here, err := local.Read(d)
	if err != nil {
		return err
	}
	if len(here.Hosts) == 0 {
		return cmdline.Usage("the nodes here are no hosts: `lam boot --local` makes as many as you want")
	}
	for _, l := range leaving {
		i := slices.IndexFunc(nodes, func(n control.Node) bool { return n.Node == l })
		switch {
		case i < 0 || nodes[i].State == "left":
			return cmdline.Usage("there is no node %q: `lam nodes` lists them", l)
		case nodes[i].State != "alive":
			return cmdline.WithExit(job.ExitNoNodes, fmt.Errorf("%s is %s: nothing can leave it", l, nodes[i].State))
		case l == here.Nodes[0].Node:
			return cmdline.Usage("%s cannot take itself out: ask on another host of the cluster", l)
		}
	}
	return nil
}
