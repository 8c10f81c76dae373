// Package lsf is the system.Scheduler of LSF, and of its public relative volclava. A job gets its next run by
// brequeue.
package lsf

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
)

// Scheduler implements system.Scheduler.
type Scheduler struct{}

// Traits implements system.Scheduler.
func (Scheduler) Traits() system.Traits {
	return system.Traits{
		Kind: system.KindLSF, Submit: "bsub", Informs: "--version -help", Help: "--help -h", Lists: "-f", Sign: "bjobs",
		NumberVariable: "LSB_JOBID", Starters: []string{"blaunch", "lsrun"},
		Clients: strings.Fields("bsub bjobs bkill bmod bstop bresume brequeue bswitch btop bbot bpeek bhist bhosts bqueues busers bwait lsid lshosts lsload"),
	}
}

// SearchPath implements system.Scheduler.
func (Scheduler) SearchPath(c *system.Client) string {
	return c.Getenv("PATH") + ":" + c.Getenv("LSF_BINDIR")
}

func locate(c *system.Client, name string) string {
	return system.LocateIn(name, Scheduler{}.SearchPath(c))
}

// ask runs a command of LSF. Without the variable, IBM's bjobs succeeds for a job that it does not know.
func ask(ctx context.Context, c *system.Client, name string, args ...string) (string, error) {
	return c.Run(ctx, append(os.Environ(), "LSB_BJOBS_CONSISTENT_EXIT_CODE=Y"), locate(c, name), args...)
}

var clusterLine = regexp.MustCompile(`(?m)^My cluster name is (\S+)`)

// identify returns the identity of a job in the cluster that LSF's commands ask. Its server is unknown if that
// does not answer.
func identify(ctx context.Context, c *system.Client, number, task string) system.Identity {
	id := system.Identity{Kind: system.KindLSF, Number: number}
	if task != "" {
		id.Number += "[" + task + "]"
	}
	text, _ := ask(ctx, c, "lsid")
	if m := clusterLine.FindStringSubmatch(text); m != nil {
		id.Server = m[1]
	}
	return id
}

// taskOf returns the job's index in its array; "" for none.
func taskOf(c *system.Client) string { return strings.TrimLeft(c.Getenv("LSB_JOBINDEX"), "0") }

// jobFile matches the name of LSB_JOBFILENAME, which begins with the time of submission and the job's number.
var jobFile = regexp.MustCompile(`^(\d{9,})\.\d+`)

// Identify implements system.Detector.
func (Scheduler) Identify(ctx context.Context, c *system.Client, j *system.Job) bool {
	m := jobFile.FindStringSubmatch(filepath.Base(c.Getenv("LSB_JOBFILENAME")))
	if m == nil {
		return false
	}
	j.Identity = identify(ctx, c, c.Getenv("LSB_JOBID"), taskOf(c))
	j.Identity.Submitted = m[1]
	return true
}

var stateColumn = regexp.MustCompile(`(?m)^\d+\s+\S+\s+([A-Z]+)\s`)

// Query implements system.Scheduler. An array has ended once all its tasks have.
func (Scheduler) Query(ctx context.Context, c *system.Client, id system.Identity) (system.Status, error) {
	if here := identify(ctx, c, "", ""); id.OtherServer(here) {
		return system.Status{}, system.OtherServerError(id, here.Server)
	}
	status, exited, err := readStatus(ctx, c, id.Number)
	if !exited {
		return status, err
	}
	text, err := ask(ctx, c, "bjobs", "-l", id.Number)
	status.MayReturn = strings.Contains(text, ": Exited with exit code") || strings.Contains(text, ": Exited by signal")
	if err == nil && !status.MayReturn { // the job was killed in the queue, or has just returned to the queue
		status, _, err = readStatus(ctx, c, id.Number)
	}
	return status, err
}

// readStatus also reports whether the number is of one job in the state EXIT, through which a requeued job passes.
func readStatus(ctx context.Context, c *system.Client, number string) (_ system.Status, exited bool, _ error) {
	text, err := ask(ctx, c, "bjobs", "-a", "-o", "jobid user stat queue", number) // a site may have other columns
	if err != nil && !isForgotten(err) {
		text, err = ask(ctx, c, "bjobs", "-a", number) // volclava cannot choose them
	}
	if isForgotten(err) {
		return system.Status{Ended: true, Unknown: true}, false, nil
	}
	rows := stateColumn.FindAllStringSubmatch(text, -1)
	if err == nil && len(rows) == 0 {
		err = fmt.Errorf("the output of bjobs -a %s is not understood", number)
	}
	for _, row := range rows {
		if row[1] != "DONE" && row[1] != "EXIT" {
			return system.Status{Running: !system.HasWord("PEND PSUSP WAIT", row[1])}, false, err
		}
	}
	return system.Status{Ended: err == nil}, len(rows) == 1 && rows[0][1] == "EXIT", err
}

func isForgotten(err error) bool {
	return err != nil && strings.Contains(err.Error(), "> is not found")
}

// JobVariables implements system.Scheduler. bjobs does not show variables.
func (Scheduler) JobVariables(context.Context, *system.Client, string) (map[system.Identity]string, error) {
	return map[system.Identity]string{}, nil
}

// Cancel implements system.Scheduler.
func (s Scheduler) Cancel(ctx context.Context, c *system.Client, id system.Identity) error {
	_, err := c.Run(ctx, nil, system.LocateIn("bkill", s.SearchPath(c)), id.Number)
	return err
}
