package cli

import (
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

const nodesLong = `List the nodes of the cluster.

Columns:
  STATE           alive, suspect, dead or left
  ROLE            compute, spare or drained
  SLOTS           ranks that fit on the node
  RANKS           ranks that run there, as JOB:RANK
  BOOT            increases with each boot of the node
  RAFT            leader, voter or nonvoter; a quorum is a majority of those that vote
  CANNOT REPLACE  nodes whose ranks this spare cannot run, and why
  FREE BY         the deadline of "lam drain --by"
  HEALTH          why the check of "lam boot --health" fails, or cannot be run`

func newNodes(a *App) *cobra.Command {
	return listing(a, &cobra.Command{
		Use:   "nodes",
		Short: "List the nodes of the cluster",
		Long:  nodesLong,
	}, (*control.Client).Nodes, printer.showNodes)
}

// rankList writes the ranks of a node as JOB:RANK, in ranges unless the format is
// wide.
func (out printer) rankList(ranks []string) string {
	if out.Format == cmdline.FormatWide {
		return strings.Join(ranks, ",")
	}
	var jobs []string
	of := map[string][]int{}
	for _, r := range ranks {
		id, number, _ := strings.Cut(r, ":")
		n, err := strconv.Atoi(number)
		if err != nil {
			return strings.Join(ranks, ",") // a newer lamd uses another format
		}
		if _, seen := of[id]; !seen {
			jobs = append(jobs, id)
		}
		of[id] = append(of[id], n)
	}
	for i, id := range jobs {
		jobs[i] = id + ":" + usertext.Ranges(of[id], ",")
	}
	return strings.Join(jobs, ";")
}

// showNodes prints a list of nodes.
func (out printer) showNodes(nodes []control.Node) error {
	header := []string{"NODE", "ADDR", "STATE", "ROLE", "SLOTS", "RANKS", "JOB", "BOOT", "RAFT"}
	unfit := slices.ContainsFunc(nodes, func(n control.Node) bool { return len(n.Unfit) > 0 })
	if unfit {
		header = append(header, "CANNOT REPLACE")
	}
	dated := slices.ContainsFunc(nodes, func(n control.Node) bool { return !n.FreeBy.IsZero() })
	if dated {
		header = append(header, "FREE BY")
	}
	ailing := slices.ContainsFunc(nodes, func(n control.Node) bool { return healthText(n) != "" })
	if ailing {
		header = append(header, "HEALTH")
	}
	rows := make([][]string, 0, len(nodes))
	for _, n := range nodes {
		jobs := make([]string, 0, len(n.Jobs))
		for _, j := range n.Jobs {
			jobs = append(jobs, j.String())
		}
		state := n.State
		if n.Drained && state == "alive" {
			state = "drained"
		}
		row := []string{
			string(n.Node), n.Addr, state, n.Role, strconv.Itoa(n.Slots),
			out.rankList(n.Ranks), strings.Join(jobs, ","), strconv.FormatUint(uint64(n.Boot), 10), n.Raft,
		}
		if unfit {
			row = append(row, unfitText(n.Unfit))
		}
		if dated && n.FreeBy.IsZero() {
			row = append(row, "")
		} else if dated {
			row = append(row, n.FreeBy.Local().Format("2006-01-02T15:04"))
		}
		if ailing {
			row = append(row, healthText(n))
		}
		rows = append(rows, row)
	}
	if nodes == nil {
		nodes = []control.Node{}
	}
	return out.Emit(nodes, header, rows)
}

// unfitText says which nodes a spare cannot replace, and why.
func unfitText(list []job.Misfit) string {
	parts := make([]string, 0, len(list))
	for _, f := range list {
		parts = append(parts, foldNodes(f.From)+": "+f.Why)
	}
	return strings.Join(parts, "; ")
}
