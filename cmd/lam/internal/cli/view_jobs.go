package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
)

const jobsLong = `List the running and ended jobs of the cluster, and jobs of earlier clusters whose
checkpoints are still on its nodes.

Your batch jobs follow in a table of their own, which docs/jobs.md explains. JSON has
them in place of the cluster's jobs with --batch, or if there is no cluster.

Columns:
  STATE      STARTING, RUNNING, CHECKPOINTING, RECOVERING, SUSPENDED, DONE or FAILED;
             STOPPED (in JSON FAILED, with exit code 75 or 65) if "lam restart" can resume it
  EPOCH      number of the newest committed checkpoint
  PROTECTED  YES, NO, or AT_RISK: images have too few copies, ranks cannot reach
             each other, or the journal cannot roll all files back
  RECOV      number of recoveries; only JSON counts restarts and requeues, too
  COST       run time lost to all checkpoints, as estimated: their stalls, and
             lampause's work on the ranks' cores. cost_ms in JSON is of the latest
  SET-ASIDE  size of the data that rollbacks have set aside; see "lam aside"
  OBSTACLE   why checkpoints fail, the job is blocked, or its files are at risk`

// batchEvery is how often a watched listing asks Slurm again.
const batchEvery = 15 * time.Second

// batchList is the batch jobs that a listing has found.
type batchList struct {
	count int
	aside []aside.Item
	show  func(*cmdline.Output) error
}

func newJobs(a *App) *cobra.Command {
	var watch, onlyBatch bool
	var dir string
	cmd := &cobra.Command{
		Use:   "jobs",
		Short: "List your batch jobs, and the jobs of the cluster",
		Long:  jobsLong,
		Args:  cmdline.Exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := a.Client()
			if err != nil {
				return err
			}
			var found batchList
			var asked time.Time
			batchJobs := func() batchList {
				if time.Since(asked) > batchEvery {
					found.count, found.aside, found.show = batch.Product{}.Jobs(&a.Invocation, a.clusterMayHave).List(cmd.Context(), dir)
					asked = time.Now()
				}
				return found
			}
			var ofCluster []aside.Item
			err = a.printer().list(cmd.Context(), watch, func(out printer) (err error) {
				if onlyBatch || dir != "" {
					return batchJobs().show(out.Output)
				}
				ofCluster, err = a.showAllJobs(cmd.Context(), out, c, batchJobs)
				return err
			})
			if !watch && a.Format != cmdline.FormatJSON {
				a.NoteOtherAside(append(ofCluster, found.aside...))
			}
			return err
		},
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, watchHelp)
	cmd.Flags().BoolVar(&onlyBatch, "batch", false, "list only batch jobs")
	cmd.Flags().StringVar(&dir, "lam-dir", "", cmdline.LamDirHelp)
	return cmd
}

// showAllJobs prints the jobs of the cluster, and then the batch jobs. JSON has one kind only. It returns what the
// cluster's jobs have set aside.
func (a *App) showAllJobs(ctx context.Context, out printer, c *control.Client, batchJobs func() batchList) ([]aside.Item, error) {
	jobs, err := c.Jobs(ctx)
	switch {
	case noCluster(err) && batchJobs().count > 0:
		return nil, batchJobs().show(out.Output)
	case errors.Is(err, control.ErrNoDaemon):
		return nil, cmdline.WithExit(apierror.ExitCode(err), fmt.Errorf("no jobs: no batch job is known (`lam sbatch` submits one), and %w for a cluster", control.ErrNoDaemon))
	case err != nil:
		return nil, err
	}
	items, sizes := countAside(ctx, c, jobs)
	if len(jobs) == 0 || !jobs[0].Old {
		jobs = append(jobs, a.storedJobs(ctx, c)...)
		slices.SortFunc(jobs, func(x, y control.Job) int { return cmp.Compare(x.Job, y.Job) })
	}
	if err := out.showJobs(jobs, sizes); err != nil || out.Format == cmdline.FormatJSON || batchJobs().count == 0 {
		return items, err
	}
	return items, cmp.Or(out.Say(""), batchJobs().show(out.Output))
}

// countAside returns what the cluster's jobs have set aside, and its size by job. Only rollbacks do that.
func countAside(ctx context.Context, c *control.Client, jobs []control.Job) (all []aside.Item, sizes map[job.ID]int64) {
	sizes = map[job.ID]int64{}
	for _, j := range jobs {
		if j.Recoveries == 0 {
			continue
		}
		if d, err := c.Job(ctx, j.Job); err == nil {
			items, _ := setAsideBy(&d.Spec) // lam job reports a store that cannot be read
			if all = append(all, items...); len(items) > 0 {
				sizes[j.Job] = aside.Bytes(items)
			}
		}
	}
	return all, sizes
}

// storedJobs returns the jobs of earlier clusters. A failure is only noted, as the others can still be shown.
func (a *App) storedJobs(ctx context.Context, c *control.Client) []control.Job {
	limited, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	jobs, err := c.StoredJobs(limited)
	if err != nil && ctx.Err() == nil {
		a.Note("cannot list the jobs of earlier clusters: %v", err)
	}
	return jobs
}

// listedJob is a job of the cluster in the JSON of lam jobs.
type listedJob struct {
	control.Job
	AsideBytes int64 `json:"set_aside_bytes,omitempty"`
}

// showJobs prints a list of jobs, with the bytes that some have set aside.
func (out printer) showJobs(jobs []control.Job, setAside map[job.ID]int64) error {
	listed := make([]listedJob, 0, len(jobs))
	header := []string{"JOB", "NAME", "STATE", "RANKS", "NODES", "EPOCH", "PROTECTED", "RECOV", "EXIT", "COST", "NODELIST"}
	if out.Format == cmdline.FormatWide {
		header = append(header, "PLACEMENT")
	}
	if len(setAside) > 0 {
		header = append(header, "SET-ASIDE")
	}
	exposed := slices.ContainsFunc(jobs, func(j control.Job) bool { return j.Exposed != "" || j.Blocked != "" || j.FilesAtRisk != "" })
	if exposed {
		header = append(header, "OBSTACLE")
	}
	rows := make([][]string, 0, len(jobs))
	for _, j := range jobs {
		row := []string{
			j.Job.String(), out.Shorten(j.Name, cmdline.NameWidth), stateText(j), strconv.Itoa(j.Ranks), strconv.Itoa(len(j.Nodes)),
			cmdline.EpochText(j.Epoch), j.Protected, strconv.Itoa(j.Recoveries - j.Restarts - j.Moves), cmdline.ExitText(j.ExitCode), costText(j.TotalCostMS), foldNodes(j.Nodes),
		}
		if out.Format == cmdline.FormatWide {
			row = append(row, placementText(j.Placement))
		}
		if listed = append(listed, listedJob{j, setAside[j.Job]}); len(setAside) > 0 {
			row = append(row, cmdline.AsideText(setAside[j.Job]))
		}
		if exposed {
			row = append(row, cmp.Or(j.Blocked, j.Exposed, j.FilesAtRisk))
		}
		rows = append(rows, row)
	}
	return out.Emit(listed, header, rows)
}

// costText is a cost without needless digits, "" for none.
func costText(ms float64) string {
	switch d := cost.FromMS(ms); {
	case d == 0:
		return ""
	case d < time.Minute:
		return d.Round(10 * time.Millisecond).String()
	default:
		return d.Round(time.Second).String()
	}
}

// stateText calls a job STOPPED that was ended with a usable checkpoint. For programs it is FAILED.
func stateText(j control.Job) string {
	if j.ExitCode != nil && (*j.ExitCode == job.ExitCheckpoint || j.NoSpace) && j.Epoch > 0 {
		return "STOPPED"
	}
	return string(j.State)
}

// placementText says which ranks are where: n1:0-1;n5:2-3.
func placementText(pods []job.PodPlacement) string {
	parts := make([]string, 0, len(pods))
	for _, p := range pods {
		parts = append(parts, string(p.Node)+":"+ranksText(p.Ranks))
	}
	return strings.Join(parts, ";")
}

// numbered matches a node name that ends in a number.
var numbered = regexp.MustCompile(`^(.*?)(0|[1-9][0-9]{0,8})$`)

// foldNodes writes a list of nodes the way host files do: n1 n2 n3 n5 is
// n[1-3,5]. Names keep the order of their first appearance.
func foldNodes(nodes []job.NodeID) string {
	var order []string
	numbers := map[string][]int{}
	for _, n := range nodes {
		prefix, number := string(n), -1
		if m := numbered.FindStringSubmatch(string(n)); m != nil {
			prefix = m[1] + "["
			number, _ = strconv.Atoi(m[2]) // at most nine digits
		}
		if _, seen := numbers[prefix]; !seen {
			order = append(order, prefix)
		}
		numbers[prefix] = append(numbers[prefix], number)
	}
	parts := make([]string, 0, len(order))
	for _, prefix := range order {
		ns := numbers[prefix]
		switch {
		case ns[0] < 0:
			parts = append(parts, prefix)
		case len(ns) == 1:
			parts = append(parts, strings.TrimSuffix(prefix, "[")+strconv.Itoa(ns[0]))
		default:
			parts = append(parts, prefix+usertext.Ranges(ns, ",")+"]")
		}
	}
	return strings.Join(parts, ",")
}
