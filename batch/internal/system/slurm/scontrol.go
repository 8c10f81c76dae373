package slurm

import (
	"context"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
)

// Notice is a pattern for the beginning of what Slurm writes into a job's log. Newer versions begin the lines of
// slurmstepd with the time.
const Notice = `srun: |slurmstepd\S*: |\[[\d-]+T[\d:.]+\] error: (?:\*\*\* (?:JOB|STEP) |Detected \d+ oom)`

// clientVariables are what it takes to find Slurm's commands, and for those to find the cluster.
func clientVariables() []string {
	return []string{"PATH", "LD_LIBRARY_PATH", "SLURM_CONF", "SLURM_CONF_SERVER"}
}

// ScriptVariables names the variables for which the getenv of Detect has to return the batch script's
// values, also in a step that does not inherit them (--export).
func ScriptVariables() []string { return append(clientVariables(), system.JobVariable) }

// Control runs scontrol, in a directory where an update cannot write slurm_job_ID_resize.sh.
func (c *Client) Control(ctx context.Context, args ...string) (string, error) {
	return c.Ask(ctx, "/proc", c.clientEnv(), system.Locate("scontrol", c.Getenv), args...)
}

// clientEnv has Slurm's commands act on the job's own cluster, without the user's default options. It asks
// for times in one format and in UTC, so that daylight saving time does not matter.
func (c *Client) clientEnv() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "SLURM_CLUSTERS=") || strings.HasPrefix(v, "SCONTROL_") || strings.HasPrefix(v, "SCANCEL_") || strings.HasPrefix(v, "SQUEUE_")
	})
	for _, key := range clientVariables() {
		if value := c.Getenv(key); value != "" {
			env = append(env, key+"="+value)
		}
	}
	return append(env, "SLURM_TIME_FORMAT=standard", "TZ=UTC")
}

// jobRecord reads the output of `scontrol show job` for a job that was submitted with this name.
//
// scontrol does not quote what users wrote, so only the layout tells it from fields. The name, account
// and labels come before the line of JobState. Constraints, paths and comments come from the line of
// Features on, each path on a line of its own. The lines between these two are Slurm's.
func jobRecord(text, name string) map[string]string {
	const nextLine = "\n   "
	text = strings.Replace(text, "JobName="+name, "JobName=", 1) // it may have several lines
	text, _, _ = strings.Cut(text, "\n\nJobId=")                 // more components of a heterogeneous job
	text = strings.TrimRight(text, "\n")
	own, paths, _ := strings.Cut(text[max(0, strings.Index(text, nextLine+"JobState=")):], nextLine+"Features=")
	record := fields(own)
	if m := arrayThrottle.FindStringSubmatch(text); m != nil {
		record["ArrayTaskThrottle"] = m[1]
	}
	for line := range strings.SplitSeq(paths, nextLine) {
		if key, path, _ := strings.Cut(line, "="); key == "StdOut" || key == "StdErr" {
			record[key] = path
		}
	}
	return record
}

var arrayThrottle = regexp.MustCompile(`^JobId=\S+ ArrayJobId=\S+ ArrayTaskId=\S+ ArrayTaskThrottle=(\d+)`)

var field = regexp.MustCompile(`(?:^|\s)([A-Z][A-Za-z/:]*)=`)

// fields reads the KEY=VALUE pairs of scontrol, whose values may have spaces. The
// first of several equal keys counts.
func fields(text string) map[string]string {
	out := map[string]string{}
	at := field.FindAllStringSubmatchIndex(text, -1)
	for i, m := range at {
		end := len(text)
		if i+1 < len(at) {
			end = at[i+1][0]
		}
		key := text[m[2]:m[3]]
		if _, again := out[key]; !again {
			out[key] = strings.TrimSpace(text[m[1]:end])
		}
	}
	return out
}
