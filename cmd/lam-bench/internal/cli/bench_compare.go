package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/bench/eval"
	"github.com/lampause/lampause/bench/report"
	"github.com/lampause/lampause/cli/cmdline"
)

func newBenchCompare(p printer) *cobra.Command {
	return &cobra.Command{
		Use:   "compare A B",
		Short: "Say what changed between two evaluations, beyond the noise",
		Long: `Compare two files result.json of lam bench, or the ones in two directories. A figure
is listed when it differs by more than 2 %, and by more than the spread of its runs
explains. With -o wide all figures are listed. More rounds find smaller changes.`,
		Args: cmdline.Exactly("A", "B"),
		RunE: func(_ *cobra.Command, args []string) error {
			before, _, err := readEvaluation(args[0])
			if err != nil {
				return err
			}
			after, _, err := readEvaluation(args[1])
			if err != nil {
				return err
			}
			return p.showComparison(eval.Compare(before, after))
		},
	}
}

func (out printer) showComparison(c eval.Comparison) error {
	for _, note := range c.Notes {
		out.Note("%s", note)
	}
	if len(c.Changes) == 0 {
		return cmdline.Usage("the two have no figure that can be compared")
	}
	if out.Format == cmdline.FormatJSON {
		return out.EmitJSON(c)
	}
	var rows [][]string
	beyond := 0
	for _, x := range c.Changes {
		verdict := "noise"
		if x.Beyond {
			if beyond, verdict = beyond+1, "worse"; x.After < x.Before {
				verdict = "better"
			}
		} else if out.Format != cmdline.FormatWide {
			continue
		}
		percent := ""
		if x.Before > 0 {
			percent = fmt.Sprintf("%+.1f%%", 100*(x.After/x.Before-1))
		}
		rows = append(rows, []string{x.Case, x.What, report.Number(x.Before), report.Number(x.After), x.Unit, percent, fmt.Sprintf("%.2g", x.P), verdict})
	}
	if len(rows) > 0 {
		if err := out.EmitTable([]string{"CASE", "FIGURE", "A", "B", "UNIT", "CHANGE", "P", "VERDICT"}, rows); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintf(out.Stdout, "%d of %d figures changed beyond the noise\n", beyond, len(c.Changes))
	return err
}
