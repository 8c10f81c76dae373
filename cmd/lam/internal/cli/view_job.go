package cli

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
)

const jobLong = `Show a job's placement, checkpoints and recoveries, why it is unprotected or has failed,
and what rollbacks set aside or could not restore.

For each checkpoint, NEW is the part not shared with earlier ones, STALL the time for
which ranks were frozen, and COPIES the memory taken by copies of the ranks. The phases
of a recovery overlap, so their times do not add up to the total.

JOB may also be a batch job: 4711, 4711_3, or in full slurm-CLUSTER-4711. The command
then shows whether it is protected, its last checkpoint, its runs and what they cost;
see docs/jobs.md. If the cluster has a job of that number, it is the one that is meant.

Without JOB, list the batch jobs of one directory, as "lam jobs" does; JSON has their
stored programs.`

func newJob(a *App) *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "job [JOB]",
		Short: "Describe a job: placement, epochs, recoveries and what they cost",
		Long:  jobLong,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			return cmdline.Exactly("JOB")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return batch.Product{}.Jobs(&a.Invocation, a.clusterMayHave).ShowStored(cmd.Context(), dir)
			}
			w := jobWord{word: args[0]}
			if cmd.Flags().Changed("lam-dir") {
				w.dir = dir
			}
			return a.withJob(cmd.Context(), w, cmdline.BatchJob.Describe, func(c *control.Client, id job.ID) error {
				d, err := c.Job(cmd.Context(), id)
				if apierror.CodeOf(err) == apierror.NoSuch && slices.ContainsFunc(a.storedJobs(cmd.Context(), c), func(j control.Job) bool { return j.Job == id }) {
					return cmdline.Usage("job %[1]v was stopped before this cluster was booted; `lam restart %[1]v` resumes it", id)
				}
				if err != nil {
					return err
				}
				items, err := setAsideBy(&d.Spec)
				if err != nil && !errors.Is(err, fs.ErrPermission) { // the job may be another user's
					a.Note("cannot list what was set aside: %v", err)
				}
				if a.Format == cmdline.FormatJSON {
					return a.EmitJSON(struct {
						control.JobDetail
						SetAside []aside.Item `json:"set_aside,omitempty"`
					}{d, items})
				}
				return a.printer().describeJob(d, items...)
			})
		},
	}
	cmd.Flags().StringVar(&dir, "lam-dir", ".lam", "`DIR` of the checkpoints of batch jobs")
	return cmd
}

// describeJob prints all that is known of a job, for people.
func (out printer) describeJob(d control.JobDetail, items ...aside.Item) error {
	var b strings.Builder
	fmt.Fprintf(&b, "Job %v: %s\n", d.Job.Job, usertext.Printable(d.Name))
	for _, l := range jobFacts(d) {
		fmt.Fprintf(&b, "  %-10s  %s\n", l[0], usertext.Printable(l[1]))
	}
	if _, err := io.WriteString(out.Stdout, b.String()); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	for _, t := range []struct {
		title  string
		header []string
		rows   [][]string
	}{
		{"Pods", []string{"POD", "NODE", "RANKS", "ADDRESS", "HOSTNAME"}, podRows(d)},
		{"Epochs", []string{"EPOCH", "TIME", "SIZE", "NEW", "STALL", "COPIES", "REPLICAS"}, epochRows(d.Epochs)},
		{"Recoveries (ms)", slices.Concat([]string{"INC", "EPOCH", "LOST", "SPARES"}, upper(billParts()), []string{"CAUSE"}), billRows(d.Bills)},
		{"Not put back by recoveries", []string{"WHAT"}, noteRows(d.Notes, d.Callbacks)},
		{cmdline.AsideTitle, cmdline.AsideHeader(), cmdline.AsideRows(items)},
		{"Callbacks that failed", []string{"WHICH"}, noteRows(d.Callbacks, nil)},
		{"Ranks that failed", []string{"RANK", "STATUS"}, exitRows(d.Exits)},
	} {
		if len(t.rows) == 0 {
			continue
		}
		if _, err := fmt.Fprintf(out.Stdout, "\n%s\n", t.title); err != nil {
			return fmt.Errorf("print: %w", err)
		}
		if err := out.EmitTable(t.header, t.rows); err != nil {
			return err
		}
	}
	return nil
}

// jobFacts are the lines at the top, name and value.
func jobFacts(d control.JobDetail) [][2]string {
	state := stateText(d.Job)
	if d.ExitCode != nil {
		state += fmt.Sprintf(", exit code %d", *d.ExitCode)
	}
	lives := fmt.Sprintf("incarnation %d, %s", d.Incarnation, usertext.Count(d.Recoveries-d.Restarts-d.Moves, "recovery", "recoveries"))
	if d.Moves > 0 {
		lives += ", " + usertext.Count(d.Moves, "move", "moves")
	}
	if d.Restarts > 0 {
		lives += ", " + usertext.Count(d.Restarts, "restart", "restarts")
	}
	facts := [][2]string{
		{"state", state},
		{"program", programText(d.Spec)},
		{"directory", d.Spec.Dir},
		{"ranks", fmt.Sprintf("%d on %s", d.Ranks, foldNodes(d.Nodes))},
		{"protected", d.Protected},
		{"policy", policyText(d)},
		{"files", filesText(d)},
		{"lives", lives},
	}
	if d.CostEpoch != 0 {
		facts = append(facts, [2]string{"cost", fmt.Sprintf("%s of run time for checkpoint %d, %s for all", costText(d.CostMS), d.CostEpoch, costText(d.TotalCostMS))})
	}
	if class := d.Spec.Class; class != "" {
		if d.YieldsTo != 0 {
			class += fmt.Sprintf("; stands still until urgent job %v has ended", d.YieldsTo)
		}
		facts = append(facts, [2]string{"class", class})
	}
	if s := d.Stored; s != nil && len(s.Epochs) > 0 {
		facts = append(facts, [2]string{"stored", fmt.Sprintf("epoch %d in %s, for any cluster", s.Epochs[len(s.Epochs)-1], s.Dir)})
	}
	if d.Reason != "" {
		facts = append(facts, [2]string{"reason", d.Reason})
	}
	if len(d.SharedNodes) > 0 {
		facts = append(facts, [2]string{"shared", foldNodes(d.SharedNodes) + ", as there was no spare: ranks run slower there"})
	}
	return facts
}

// programText is the command line of a job, as mpirun takes it when the job
// has several programs.
func programText(s job.Spec) string {
	if len(s.More) == 0 {
		return strings.Join(s.Argv, " ")
	}
	var parts []string
	for _, p := range s.Programs() {
		parts = append(parts, fmt.Sprintf("-n %d %s", p.Ranks, strings.Join(p.Argv, " ")))
	}
	return strings.Join(parts, " : ")
}

func policyText(d control.JobDetail) string {
	s, ckpt := d.Spec, "no checkpoints"
	switch {
	case d.Pace != nil:
		ckpt = fmt.Sprintf("checkpoint every %v, as one costs %v of run time, on %s", d.Pace.Every, d.Pace.Cost(), usertext.Count(s.Replicas, "node", "nodes"))
	case s.CkptInterval > 0:
		ckpt = fmt.Sprintf("checkpoint every %v on %s", s.CkptInterval, usertext.Count(s.Replicas, "node", "nodes"))
	}
	return fmt.Sprintf("%s; on failure %s, without spare %s; output %s", ckpt, s.OnFailure, s.NoSpare, s.Output)
}

// filesText says which files are rolled back with the job, and which no longer are: no
// recovery returns to before the oldest epoch that is kept.
func filesText(d control.JobDetail) string {
	s := d.Spec
	switch {
	case s.Files != string(job.FilesUndo):
		return s.Files
	case !s.Undoes():
		return "truncate, as no directory is the job's own"
	case d.State.Final() && len(d.Epochs) == 0:
		return fmt.Sprintf("undo in %s; all are final", strings.Join(s.FilesDirs, ", "))
	case len(d.Epochs) == 0:
		return fmt.Sprintf("undo in %s", strings.Join(s.FilesDirs, ", "))
	}
	oldest := d.Epochs[0].Epoch
	if d.Stored != nil && len(d.Stored.Epochs) > 0 {
		oldest = min(oldest, d.Stored.Epochs[0])
	}
	return fmt.Sprintf("undo in %s; final up to epoch %d", strings.Join(s.FilesDirs, ", "), oldest)
}

func podRows(d control.JobDetail) [][]string {
	var rows [][]string
	for _, p := range d.Placement {
		row := []string{strconv.Itoa(int(p.Pod)), string(p.Node), ranksOf(p), "", ""}
		for _, a := range d.Book {
			if a.Pod == p.Pod {
				row[3], row[4] = a.IP.String(), a.Hostname
			}
		}
		rows = append(rows, row)
	}
	return rows
}

// ranksOf says which ranks a pod has, or only how many if the job's own launcher assigns them.
func ranksOf(p job.PodPlacement) string {
	if p.Slots > 0 {
		return fmt.Sprintf("%d in all", p.Slots)
	}
	return ranksText(p.Ranks)
}

func ranksText(ranks []job.Rank) string { return usertext.Ranges(ranks, ",") }

func epochRows(epochs []control.EpochInfo) [][]string {
	var rows [][]string
	for _, e := range epochs {
		var holders []string
		for pod, nodes := range e.Replicas {
			holders = append(holders, pod+":"+foldNodes(nodes))
		}
		slices.Sort(holders)
		rows = append(rows, []string{
			cmdline.EpochText(e.Epoch), e.Time.Local().Format(time.TimeOnly), job.SizeText(e.Bytes), job.SizeText(e.NewBytes),
			fmt.Sprintf("%.1fms", e.StallMS), job.SizeText(e.Copies), strings.Join(holders, " "),
		})
	}
	return rows
}

// billParts are the parts of a recovery's bill, in the order in which they
// happen.
func billParts() []string {
	return []string{"detect", "agree", "stop", "files", "rollback", "stage", "start", "restore", "rewire", "fence", "release", "refill", "total", "lost_work"}
}

func upper(words []string) []string {
	out := make([]string, len(words))
	for i, w := range words {
		out[i] = strings.ToUpper(strings.ReplaceAll(w, "_", "-"))
	}
	return out
}

func billRows(bills []control.Bill) [][]string {
	var rows [][]string
	for _, b := range bills {
		row := []string{strconv.FormatUint(uint64(b.Incarnation), 10), cmdline.EpochText(b.Epoch), foldNodes(b.Lost), foldNodes(b.Spares)}
		for _, part := range billParts() {
			cell := ""
			if ms, ok := b.MS[part]; ok {
				cell = strconv.FormatFloat(ms, 'f', 1, 64)
			}
			row = append(row, cell)
		}
		cause := b.Cause
		if b.Skipped != 0 {
			cause += fmt.Sprintf(" (no intact image of epoch %d was left)", b.Skipped)
		}
		row = append(row, cause)
		rows = append(rows, row)
	}
	return rows
}

// noteRows lists notes, except some.
func noteRows(notes, except []string) [][]string {
	var rows [][]string
	for _, n := range notes {
		if !slices.Contains(except, n) {
			rows = append(rows, []string{n})
		}
	}
	return rows
}

func exitRows(exits []job.Exit) [][]string {
	var rows [][]string
	for _, e := range exits {
		status := "exit code " + strconv.Itoa(e.Code)
		if e.Signal != 0 {
			status = "signal " + strconv.Itoa(e.Signal)
			if e.Core {
				status += ", core written"
			}
		}
		if e.Status() != 0 {
			rows = append(rows, []string{strconv.Itoa(int(e.Rank)), status})
		}
	}
	return rows
}
