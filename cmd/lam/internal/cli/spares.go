package cli

import (
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

const sparesLong = `List the spares with the nodes that each would replace, and then what happens to your
jobs if a given node is lost next. The forecast holds for a single loss.

Outcomes, by their names in JSON:
  goes-on       the lost ranks restart on another node
  shares        they share processors with other ranks, under --no-spare share
  waits         the job is paused until there is a spare
  yields        the job is preempted by an urgent one
  ends          the job ends
  stands-still  the cluster has no quorum until the node is back`

func newSpares(a *App) *cobra.Command {
	return listing(a, &cobra.Command{
		Use:   "spares",
		Short: "Show what the next loss of a node would mean",
		Long:  sparesLong,
	}, (*control.Client).Spares, printer.showSpares)
}

// showSpares prints the pool, and what losses would mean.
func (out printer) showSpares(s control.Spares) error {
	if out.Format == cmdline.FormatJSON {
		return out.EmitJSON(s)
	}
	pool := make([][]string, 0, len(s.Spares))
	for _, n := range s.Spares {
		pool = append(pool, []string{string(n.Node), n.Role, strconv.Itoa(n.Slots), foldNodes(n.Takes)})
	}
	if err := out.EmitTable([]string{"SPARE", "ROLE", "SLOTS", "TAKES RANKS OF"}, pool); err != nil {
		return err
	}
	if err := out.Say(""); err != nil {
		return err
	}
	losses := make([][]string, 0, len(s.Losses))
	for _, l := range s.Losses {
		losses = append(losses, []string{string(l.Node), l.Job.String(), l.Name, ranksText(l.Ranks), fateText(l)})
	}
	return out.EmitTable([]string{"LOST NODE", "JOB", "NAME", "RANKS", "THE JOB"}, losses)
}

// fateText says what the loss of a node would mean for a job.
func fateText(l control.Loss) string {
	switch l.Fate {
	case job.GoesOn:
		return "goes on on " + foldNodes(l.To)
	case job.Shares:
		return fmt.Sprintf("goes on on %s, where ranks share processors: %s", foldNodes(l.To), l.Why)
	case job.Waits:
		return "waits for a spare: " + l.Why
	case job.Ends:
		return "ends: " + l.Why
	case job.Yields:
		return "stands still: " + l.Why
	case job.StandsStill:
		return fmt.Sprintf("stands still until %s is back: %s", l.Node, l.Why)
	}
	return string(l.Fate) + ": " + l.Why // of a newer lamd
}
