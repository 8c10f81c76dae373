package commands

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// showBatchJobs prints a list of batch jobs.
func showBatchJobs(out *cmdline.Output, jobs []*catalog.Job) error {
	header := []string{"BATCH-JOB", "NAME", "STATE", "PROTECTED", "AGE", "SIZE", "RUNS", "COMPUTED", "COST", "ON-DISK", "SET-ASIDE", "EXIT", "NOTE"}
	count := map[string]int{}
	for _, j := range jobs {
		count[j.ID]++
	}
	rows := make([][]string, 0, len(jobs))
	for _, j := range jobs {
		id, protected, age, size, notes := j.ID, "", "", "", j.Notes
		if count[id] > 1 || out.Format == cmdline.FormatWide {
			id = j.Job
		}
		if c := j.Checkpoint; c != nil {
			protected, age, size = j.Protected, usertext.Span(c.Age), job.SizeText(c.Bytes)
		}
		begun := j.State == catalog.Running || j.State == catalog.Queued && j.Vanished()
		if begun && j.Protected != "YES" || j.Protected == "AT_RISK" && j.Checkpoint != nil {
			protected, notes = j.Protected, append([]string{j.Why}, notes...)
		}
		if j.Current() != j.ID {
			notes = append([]string{"resumed as " + j.Current()}, notes...)
		}
		note, _, _ := strings.Cut(strings.Replace(strings.Join(notes, "; "), ":\n ", ":", 1), "\n") // with the first item of a list
		rows = append(rows, []string{
			id, out.Shorten(j.Name, cmdline.NameWidth), string(j.State), protected, age, size, strconv.Itoa(j.Runs), usertext.Span(j.Computed), usertext.Span(j.Cost),
			job.SizeText(j.Bytes), cmdline.AsideText(j.AsideBytes), cmdline.ExitText(j.ExitCode), out.Shorten(note, cmdline.NoteWidth),
		})
	}
	return out.Emit(jobs, header, rows)
}

// describeBatchJob prints all that is known of a batch job.
func describeBatchJob(out *cmdline.Output, j *catalog.Job) error {
	if out.Format == cmdline.FormatJSON {
		return out.EmitJSON(j)
	}
	err := out.Say("Batch job %s", usertext.Printable(fmt.Sprintf("%s: %s (%s)", j.ID, j.Name, j.Job)))
	for _, fact := range batchFacts(j) {
		for text := range strings.Lines(fact[1]) {
			err = cmp.Or(err, out.Say("  %-10s  %s", fact[0], usertext.Printable(strings.TrimSuffix(text, "\n"))))
			fact[0] = ""
		}
	}
	var rows [][]string
	for _, r := range j.History {
		note := ""
		if r.Idle {
			note = "did nothing"
		}
		rows = append(rows, []string{r.Began.Local().Format(time.DateTime), r.Node, cmdline.EpochText(r.From), usertext.Span(r.Took), usertext.Span(r.Cost), note})
	}
	if len(rows) > 0 {
		err = cmp.Or(err, out.Say("\nRuns"), out.EmitTable([]string{"BEGAN", "NODE", "FROM", "TOOK", "COST", "NOTE"}, rows))
	}
	if len(j.SetAside) > 0 {
		err = cmp.Or(err, out.Say("\n%s", cmdline.AsideTitle), out.EmitTable(cmdline.AsideHeader(), cmdline.AsideRows(j.SetAside)))
	}
	return err
}

// batchFacts are the lines at the top, name and value. Empty ones are not printed.
func batchFacts(j *catalog.Job) [][2]string {
	state, checkpoint, disk, next := string(j.State), "none", "nothing", ""
	if j.SlurmState != "" && j.SlurmState != state {
		state += ", in Slurm " + j.SlurmState
	}
	if j.ExitCode != nil {
		state += ", exit code " + cmdline.ExitText(j.ExitCode)
	}
	if c := j.Checkpoint; c != nil {
		checkpoint = fmt.Sprintf("number %d, %s ago, %s", c.Epoch, usertext.Span(c.Age), job.SizeText(c.Bytes))
	}
	if !j.KeptUntil.IsZero() {
		checkpoint += ", kept until " + j.KeptUntil.Local().Format(time.DateTime)
	}
	if len(j.Left) > 0 {
		disk = job.SizeText(j.Bytes) + " in " + strings.Join(j.Left, ", ")
	}
	if j.State == catalog.Stored {
		next = fmt.Sprintf("%s\n`lam clean --remove %s` removes it", j.ResumeAdvice(j.ID), j.ID)
	}
	cost := usertext.Span(j.Cost) + " for starts, checkpoints and restores"
	if j.Cost == 0 && j.Computed > 0 { // by a release
		cost = "not recorded"
	}
	return [][2]string{
		{"state", state},
		{"resumed as", strings.Join(j.ResumedAs, ", ")},
		{"protected", j.Protected + ": " + j.Why},
		{"checkpoint", checkpoint},
		{"runs", strconv.Itoa(j.Runs)},
		{"computed", usertext.Span(j.Computed)},
		{"cost", cost},
		{"disk", disk},
		{"note", strings.Join(j.Notes, "\n")},
		{"next", next},
	}
}
