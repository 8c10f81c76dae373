package cli

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

const drainLong = `Move all ranks off the nodes, and place no more ranks or images there, even after a
reboot. The ranks' memory is copied to a spare or another node with room while they run;
the job stands still only for the last changes, and repeats no work. Where that is not
possible, they restart there from a new checkpoint. The command returns when they run
there. Only the user who booted the cluster may drain nodes.

With --by it returns at once, and each job leaves after its next regular checkpoint.
Ten minutes before TIME, or earlier if checkpoints are slow, it leaves at once, even under
--ckpt-interval off. TIME is read from the hosts' clocks. 18:00 is a time of day, and
18:00:00 a duration.

If a job cannot leave, the command says why and ends with 69. The ranks move as soon as
there is room: add a spare, or stop the job with "lam vacate".`

func newDrain(a *App) *cobra.Command {
	var off bool
	var by string
	cmd := &cobra.Command{
		Use:     "drain [--by TIME | --off] NODE...",
		Short:   "Free nodes of ranks, for maintenance",
		Long:    drainLong,
		Example: "  lam drain n3\n  lam drain --by 18:00 n3\n  lam drain --off n3",
		Args:    atLeastOne("NODE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			order := control.Drain{Off: off}
			if by != "" && off {
				return cmdline.Usage("--off takes back what --by asks for: give one of them")
			}
			if by != "" {
				var err error
				if order.By, err = parseBy(by, time.Now()); err != nil {
					return err
				}
			}
			for _, n := range args {
				order.Nodes = append(order.Nodes, job.NodeID(n))
			}
			c, err := a.Client()
			if err != nil {
				return err
			}
			done, err := a.drain(cmd.Context(), c, order)
			if err != nil {
				return err
			}
			if off {
				a.noteUnhealthy(cmd.Context(), c, order.Nodes)
			}
			return a.printer().showDrained(order, done)
		},
	}
	cmd.Flags().BoolVar(&off, "off", false, "let the nodes have ranks again")
	cmd.Flags().StringVar(&by, "by", "", "when the nodes have to be free: 18:00, 2026-12-24T18:00, or 2h from now")
	return cmd
}

// dayOrDate matches the durations that look like a time of day or like a part of a date: 18:00, 12-24.
var dayOrDate = regexp.MustCompile(`^\d+[:-]\d+$`)

// parseBy reads a future time: a duration from now, a time of day, or a date with a time.
func parseBy(s string, now time.Time) (time.Time, error) {
	if d, err := usertext.ParseDuration(s); err == nil && d > 0 && !dayOrDate.MatchString(s) {
		return now.Add(d), nil
	}
	if t, err := time.ParseInLocation("15:04", s, now.Location()); err == nil {
		at := time.Date(now.Year(), now.Month(), now.Day(), t.Hour(), t.Minute(), 0, 0, now.Location())
		if !at.After(now) {
			at = time.Date(now.Year(), now.Month(), now.Day()+1, t.Hour(), t.Minute(), 0, 0, now.Location())
		}
		return at, nil
	}
	for _, layout := range []string{"2006-01-02T15:04", "2006-01-02 15:04", time.RFC3339} {
		if t, err := time.ParseInLocation(layout, s, now.Location()); err == nil {
			if !t.After(now) {
				return t, cmdline.Usage("--by %s is over", s)
			}
			return t, nil
		}
	}
	return now, cmdline.Usage("--by %q: want a time like 18:00 or 2026-12-24T18:00, or a duration like 2h", s)
}

// dateText writes a time for people, in their time zone.
func dateText(t time.Time) string { return t.Local().Format("Mon 2006-01-02 15:04") }

// atLeastOne makes a one-line usage error of a command line without arguments.
func atLeastOne(word string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmdline.Usage("missing %s: %s %s...", word, cmd.CommandPath(), word)
		}
		return nil
	}
}

// showDrained says what became of each job, and fails when a node still has ranks.
func (out printer) showDrained(order control.Drain, done control.Drained) error {
	var left []string
	for _, l := range done.Jobs {
		if l.Stays != "" {
			left = append(left, l.Job.String())
		}
	}
	var err error
	if len(left) > 0 {
		still := "still has"
		if !done.By.IsZero() {
			still = "will still have"
		}
		err = cmdline.WithExit(job.ExitNoNodes, fmt.Errorf("%s %s ranks of job %s; nothing new goes there. They leave by themselves when there is a spare; or end the job (`lam vacate %s` keeps a checkpoint)",
			job.NodeList(order.Nodes), still, strings.Join(left, ", "), left[0]))
	}
	if out.Format == cmdline.FormatJSON {
		return cmp.Or(out.EmitJSON(done), err)
	}
	for _, l := range done.Jobs {
		if perr := out.Say("job %v (%s): %s", l.Job, l.Name, leaveText(l)); perr != nil {
			return perr
		}
	}
	if err != nil || order.Off {
		return err
	}
	if !done.By.IsZero() {
		return out.Say("%s: nothing new goes there from now on; to be free by %s", job.NodeList(order.Nodes), dateText(done.By))
	}
	return out.Say("%s: no ranks are left there", job.NodeList(order.Nodes))
}

// leaveText says how the ranks of a job left nodes.
func leaveText(l control.Leave) string {
	switch {
	case l.Ended:
		return "ended"
	case l.Stays != "":
		return "stays on " + job.NodeList(slices.Compact(l.From)) + ": " + l.Stays
	case len(l.To) == 0 && l.Untried:
		return "leaves " + job.NodeList(l.From) + " in time if it can be checkpointed, which was not tried yet"
	case len(l.To) == 0:
		return "leaves " + job.NodeList(l.From) + " in time"
	}
	var moves []string
	for i, from := range l.From {
		moves = append(moves, fmt.Sprintf("moved from %s to %s", from, l.To[i]))
	}
	return strings.Join(moves, ", ")
}
