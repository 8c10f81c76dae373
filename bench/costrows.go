package bench

import "fmt"

// costs makes rows of the findings of one of costParts.
type costs struct {
	*rows
	found findings
}

// meterNote tells the stall, and by the calm step whether the machine was quiet.
func meterNote(f findings) string {
	return fmt.Sprintf("longest step %.2f s, a calm one %.2f ms", f[longestStep].Median, f[calmStep].Median)
}

// bounded adds a finding that shall be at most bar.
func (c costs) bounded(title, unit, name string, bar float64) {
	c.judge(title, unit, c.found[name], bar, fmt.Sprintf("<= %g", bar), "")
}

func (c costs) times(where string) {
	c.add("work lost "+where, "s", c.found[lostWork], meterNote(c.found))
	c.add("stall "+where, "s", c.found[longestStep], "")
}

func (c costs) copies(where string, most float64) {
	c.judge("copies held "+where, "", c.found[copiesHeld], most+daemonCopies, fmt.Sprintf("<= %g + %g for the daemons", most, daemonCopies), "")
}

// rewriting adds all figures of a job that rewrites its memory.
func (c costs) rewriting(where string) {
	c.times(where)
	c.bounded("faults for each page "+where, "", pageFaults, faultsBar)
	c.copies(where, 1)
	row := Row{Name: "estimate / meter " + where, Sample: c.found[estimated], Bar: fmt.Sprintf("%g to %g", leastEstimate, mostEstimate), Verdict: Met}
	if row.Sample.Median < leastEstimate || row.Sample.Median > mostEstimate {
		row.Verdict = Missed
	}
	if row.Sample.N == 0 {
		row.Note = "lampause gives no estimate"
	}
	c.list = append(c.list, row)
}
