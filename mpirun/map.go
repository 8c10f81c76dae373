package mpirun

import (
	"context"
	"fmt"
	"strings"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// printMap prints which node each rank of a job is on, as Open MPI's --display-map does.
//
// Expected errors: *apierror.Error; those of writing.
func (p Process) printMap(ctx context.Context, client *control.Client, id job.ID) error {
	d, err := client.Job(ctx, id)
	if err != nil {
		return err
	}
	_, err = fmt.Fprint(p.Stdout, mapText(&d))
	return err
}

// mapText uses the format that existing scripts parse. Bindings are decided on the nodes of the ranks, and
// reported by --report-bindings.
func mapText(d *control.JobDetail) string {
	var b strings.Builder
	fmt.Fprintf(&b, " Data for JOB [%v,1] offset 0 Total slots allocated %d\n\n ========================   JOB MAP   ========================\n", d.Job.Job, d.Ranks)
	for _, p := range d.Placement {
		fmt.Fprintf(&b, "\n Data for node: %s\tNum slots: %d\tMax slots: 0\tNum procs: %d\n", p.Node, len(p.Ranks), len(p.Ranks))
		for _, r := range p.Ranks {
			_, app := d.Spec.Program(r)
			fmt.Fprintf(&b, " \tProcess OMPI jobid: [%v,1] App: %d Process rank: %d Bound: N/A\n", d.Job.Job, app, r)
		}
	}
	b.WriteString("\n =============================================================\n")
	return b.String()
}
