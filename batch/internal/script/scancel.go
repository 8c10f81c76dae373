package script

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/step"
	"github.com/lampause/lampause/batch/internal/step/registry"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/api/apierror"
)

const scancelOptions = "account,A= batch,b clusters,M= cron,c ctld full,f hurry,H interactive,i jobname= me name,n= nodelist,w= " +
	"partition,p= qos,q= quiet,Q reservation,R= sibling= signal,s= state,t= user,u= verbose,v wckey="

// noSuchStep is the exit status of scancel for a step that it cannot cancel. For other signals it is 0.
const noSuchStep = 225

// scancel signals the script's own steps, and leaves all other ids to the original, cmd.
func scancel(ctx context.Context, cmd *exec.Cmd, job variables) error {
	if own, _ := job.splitSteps(cmd.Args[1:]); len(own) == 0 {
		return become(cmd)
	}
	given, ids, err := getopt(cmd.Args[1:], scancelOptions)
	if err != nil {
		return fmt.Errorf("scancel: %w", err)
	}
	sig, args := unix.SIGKILL, []string{cmd.Args[0]}
	for _, g := range given {
		switch args = append(args, g.Words...); {
		case g.Name == "clusters" && g.Value != job["SLURM_CLUSTER_NAME"]:
			return become(cmd)
		case g.Name == "signal":
			if n, err := strconv.ParseUint(g.Value, 10, 7); err == nil {
				sig = unix.Signal(n)
			} else if sig = system.SignalNamed(g.Value); sig == 0 {
				return fmt.Errorf("scancel: unknown signal %q", g.Value)
			}
		}
	}
	steps, running, err := job.steps(ctx)
	if err != nil {
		return fmt.Errorf("scancel: %w", err)
	}
	own, others := job.splitSteps(ids)
	for _, id := range own {
		if at := slices.IndexFunc(running, func(g registry.Grant) bool { return g.ID == id }); at >= 0 {
			err = errors.Join(err, steps.Signal(ctx, running[at], sig))
		} else if sig == unix.SIGKILL {
			err = errors.Join(err, &apierror.Exit{Code: noSuchStep, Err: fmt.Errorf("scancel: step %s.%d is not running", steps.ID, id)})
		}
	}
	if len(others) == 0 {
		return err
	}
	cmd.Args, cmd.Stdout = append(args, others...), os.Stdout
	return cmp.Or(err, cmd.Run())
}

// splitSteps separates the numbers of this job's steps from the other ids in some lists.
func (v variables) splitSteps(lists []string) (own []int, others []string) {
	for id := range strings.FieldsSeq(strings.ReplaceAll(strings.Join(lists, " "), ",", " ")) {
		if n, ok := v.ownStep(id); ok {
			own = append(own, n)
		} else {
			others = append(others, id)
		}
	}
	return own, others
}

// steps returns the job that has these variables, and its running steps.
func (v variables) steps(ctx context.Context) (*step.Job, []registry.Grant, error) {
	job, err := step.ReadJob(v.list())
	if err != nil {
		return nil, nil, err
	}
	running, err := job.Steps(ctx)
	return job, running, err
}
