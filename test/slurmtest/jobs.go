package slurmtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Submit gives a script to sbatch, with flags, and returns the id of the job.
func (c *Cluster) Submit(script string, flags ...string) string {
	c.t.Helper()
	return c.SubmitBy([]string{"sbatch"}, script, flags...)
}

// SubmitBy is Submit with another command that takes sbatch's arguments and standard input.
func (c *Cluster) SubmitBy(sbatch []string, input string, args ...string) string {
	c.t.Helper()
	if others := c.others(); len(others) > 0 {
		args = append([]string{"--exclude=" + strings.Join(others, ",")}, args...)
	}
	cmd := c.Command(sbatch[0], slices.Concat(sbatch[1:], []string{"--parsable"}, args)...)
	cmd.Stdin = strings.NewReader(input)
	id := strings.TrimSpace(c.output(cmd))
	c.jobs = append(c.jobs, id)
	return id
}

// Job is what `scontrol show job` says of a job, or nil when Slurm does not know
// it any more.
func (c *Cluster) Job(id string) map[string]string {
	c.t.Helper()
	cmd := c.Command("scontrol", "show", "job", "-o", id)
	out, err := cmd.CombinedOutput()
	switch {
	case err == nil:
		return fields(string(out))
	case strings.Contains(string(out), "Invalid job id"):
		return nil
	}
	c.t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	return nil
}

// fields reads NAME=VALUE pairs; a value may contain spaces.
func fields(line string) map[string]string {
	name := regexp.MustCompile(`(?:^| )([A-Z][A-Za-z/:]*)=`)
	at := name.FindAllStringSubmatchIndex(line, -1)
	out := map[string]string{}
	for i, m := range at {
		end := len(line)
		if i+1 < len(at) {
			end = at[i+1][0]
		}
		out[line[m[2]:m[3]]] = strings.TrimSpace(line[m[1]:end])
	}
	return out
}

// Await waits until the job is in one of the states (JobState), at most for the
// limit, and returns what Job says then.
//
// Slurm lets a requeued job wait for as long as a credential lives, two minutes,
// but its owner may set an earlier time. Await does so: the job starts within two
// seconds.
func (c *Cluster) Await(id string, limit time.Duration, states ...string) map[string]string {
	c.t.Helper()
	return c.Until(id, limit, fmt.Sprint(states), func(job map[string]string) bool { return slices.Contains(states, job["JobState"]) })
}

// Until is Await for any condition, which what describes.
func (c *Cluster) Until(id string, limit time.Duration, what string, holds func(job map[string]string) bool) map[string]string {
	c.t.Helper()
	var job map[string]string
	var hurried, over time.Time
	c.await(limit, func() error {
		job = c.Job(id)
		switch state := job["JobState"]; {
		case holds(job):
			return nil
		case state != "COMPLETED" && state != "FAILED":
			over = time.Time{}
		case over.IsZero(): // lam may still have it run again
			over = time.Now()
		case time.Since(over) > 2*patience:
			said, _ := os.ReadFile(job["StdErr"]) // only for the report
			c.t.Fatalf("job %s is over and not %v: %v\n%s", id, what, job, said)
		}
		if job["JobState"] == "PENDING" && job["Reason"] == "BeginTime" && job["Restarts"] != "0" && time.Since(hurried) > patience {
			// Not now: the node refuses credentials of the second in which it ended
			// the job, and then Slurm gives the job up.
			if out, err := c.Command("scontrol", "update", "JobId="+id, "StartTime=now+1").CombinedOutput(); err != nil {
				return fmt.Errorf("job %s, which may have started: %w: %s", id, err, out)
			}
			hurried = time.Now()
		}
		return fmt.Errorf("job %s is not %v: %v", id, what, job)
	})
	return job
}

// patience is how long a job may take to start once its time has come. Only then may the start time be set
// again, as lam may have set a later one meanwhile: every change restarts the wait.
const patience = 10 * time.Second

// Cancel ends a job with scancel.
func (c *Cluster) Cancel(id string) {
	c.t.Helper()
	c.output(c.Command("scancel", id))
}

// Control runs scontrol, which must not fail, and returns its output.
func (c *Cluster) Control(args ...string) string {
	c.t.Helper()
	return c.output(c.Command("scontrol", args...))
}

// output runs a command that must not fail.
func (c *Cluster) output(cmd *exec.Cmd) string {
	c.t.Helper()
	var said strings.Builder
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		c.t.Fatalf("%v: %v\n%s", cmd.Args, err, said.String())
	}
	return string(out)
}

// Avoid keeps a job that is to be run again away from a node.
func (c *Cluster) Avoid(id, node string) {
	c.t.Helper()
	c.output(c.Command("scontrol", "update", "JobId="+id, "ExcNodeList="+strings.Join(append(c.others(), node), ",")))
}

// On is the flag of sbatch for a job on just these nodes.
func On(nodes []string) string { return "--nodelist=" + strings.Join(nodes, ",") }

// Leave has a job that is to be run again use all nodes but a lost one. When the lost node was back at once
// and got the next run, Slurm 22.05 killed it there 73 s after the loss: the steps with the numbers
// of those that were lost.
func (c *Cluster) Leave(id, lost string) {
	c.t.Helper()
	nodes := slices.DeleteFunc(slices.Clone(c.Nodes), func(n string) bool { return n == lost })
	c.output(c.Command("scontrol", "update", "JobId="+id, "ReqNodeList="+strings.Join(nodes, ",")))
}

// AwaitFile waits until there is a file that matches pattern, in Dir.
func (c *Cluster) AwaitFile(pattern string, limit time.Duration) {
	c.t.Helper()
	c.await(limit, func() error {
		found, err := filepath.Glob(filepath.Join(c.Dir, pattern))
		if err == nil && len(found) == 0 {
			err = fmt.Errorf("no file %s", pattern)
		}
		return err
	})
}

// AwaitText waits until a file in Dir has some text.
func (c *Cluster) AwaitText(name, text string, limit time.Duration) {
	c.t.Helper()
	c.await(limit, func() error {
		got, err := os.ReadFile(filepath.Join(c.Dir, name))
		if err == nil && !strings.Contains(string(got), text) {
			err = fmt.Errorf("%q is not in %s:\n%s", text, name, got)
		}
		return err
	})
}
