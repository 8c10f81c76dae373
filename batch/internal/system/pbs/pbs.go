// Package pbs is the system.Scheduler of OpenPBS and PBS Professional, and of Torque on one node.
//
// Only operators may run a job again there, so the next run is a new job, the successor. A chain of such jobs
// works in the ledger of the first.
package pbs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
)

// Scheduler implements system.Scheduler.
type Scheduler struct{}

// Traits implements system.Scheduler.
func (Scheduler) Traits() system.Traits {
	return system.Traits{
		Kind: system.KindPBS, Submit: "qsub", Informs: "--version -help", Help: "--help", Lists: "-l -v -W", Sign: "pbsnodes",
		NumberVariable: "PBS_JOBID", Starters: []string{"pbsdsh", "pbs_tmrsh"},
		Clients: strings.Fields("qsub qstat qselect qdel qalter qhold qrls qsig qmsg qmove qorder qrerun qmgr pbsnodes pbs_rstat"),
	}
}

func readConf(c *system.Client) map[string]string {
	return system.ReadAssignments(cmp.Or(c.Getenv("PBS_CONF_FILE"), "/etc/pbs.conf"))
}

// SearchPath implements system.Scheduler.
func (Scheduler) SearchPath(c *system.Client) string {
	return c.Getenv("PATH") + ":" + c.Getenv("PBS_O_PATH") + ":" + filepath.Join(readConf(c)["PBS_EXEC"], "bin")
}

func locate(c *system.Client, name string) string {
	return system.LocateIn(name, Scheduler{}.SearchPath(c))
}

var attributeLine = regexp.MustCompile(`^    ([\w.-]+) = (.*)`)

// parseAttributes reads the output of `qstat -f`, which continues long values after a tab.
func parseAttributes(text string) map[string]string {
	attrs, name := map[string]string{}, ""
	for line := range strings.SplitSeq(strings.ReplaceAll(strings.TrimRight(text, "\n"), "\n\t", ""), "\n") {
		if m := attributeLine.FindStringSubmatch(line); m != nil && attrs[m[1]] == "" {
			name, attrs[m[1]] = m[1], m[2]
		} else if name != "" { // of an exported shell function
			attrs[name] += "\n" + line
		}
	}
	return attrs
}

// readAttributes returns what the server knows of a job, with times in UTC.
func readAttributes(ctx context.Context, c *system.Client, id string) (map[string]string, error) {
	text, err := c.Run(ctx, append(os.Environ(), "TZ=UTC"), locate(c, "qstat"), "-f", id)
	attrs := parseAttributes(text)
	if err == nil && attrs["job_state"] == "" {
		err = fmt.Errorf("qstat -f %s shows no job_state", id)
	}
	return attrs, err
}

var goneMessage = regexp.MustCompile(`Unknown Job Id|Job has finished`)

func isForgotten(err error) bool { return err != nil && goneMessage.MatchString(err.Error()) }

func isSubjob(id string) bool { return strings.Contains(id, "[") }

// Identify implements system.Detector.
func (Scheduler) Identify(ctx context.Context, c *system.Client, j *system.Job) bool {
	number := c.Getenv("PBS_JOBID")
	if number == "" || c.Getenv("PBS_ENVIRONMENT") != "PBS_BATCH" {
		return false
	}
	attrs, err := readAttributes(ctx, c, number)
	j.Identity, j.First = system.PBSIdentity(number), cmp.Or(attrs["run_count"], attrs["start_count"]) == "1" // the latter is Torque's
	j.Identity.Submitted, j.Unidentified = attrs["ctime"], err
	return true
}

// Query implements system.Scheduler.
func (Scheduler) Query(ctx context.Context, c *system.Client, id system.Identity) (system.Status, error) {
	here := cmp.Or(system.PBSIdentity(c.Getenv("PBS_JOBID")).Server, c.Getenv("PBS_SERVER"), readConf(c)["PBS_SERVER"])
	if system.Differ(here, id.Server) && !strings.HasPrefix(here, id.Server+".") && !strings.HasPrefix(id.Server, here+".") {
		return system.Status{}, system.OtherServerError(id, here)
	}
	attrs, err := readAttributes(ctx, c, id.Number)
	if isForgotten(err) || err == nil && system.Differ(attrs["ctime"], id.Submitted) && !isSubjob(id.Number) {
		return system.Status{Ended: true, Unknown: true}, nil
	}
	state := attrs["job_state"]
	return system.Status{Ended: slices.Contains([]string{"F", "X", "C"}, state), Running: slices.Contains([]string{"R", "E", "S"}, state)}, err
}

var jobVariable = regexp.MustCompile(`(?:^|,)` + system.JobVariable + `=([^,\n]+)`)

// JobVariables implements system.Scheduler.
func (Scheduler) JobVariables(ctx context.Context, c *system.Client, user string) (map[system.Identity]string, error) {
	list, err := c.Run(ctx, nil, locate(c, "qselect"), "-u", user)
	if errors.Is(err, exec.ErrNotFound) { // such a job refuses to start if the ledger is gone
		err = nil
	}
	named := map[system.Identity]string{}
	for number := range strings.FieldsSeq(list) {
		attrs, err := readAttributes(ctx, c, number)
		if err != nil && !isForgotten(err) {
			return nil, err
		}
		if m := jobVariable.FindStringSubmatch(attrs["Variable_List"]); m != nil {
			named[system.PBSIdentity(number)] = m[1]
		}
	}
	return named, err
}

// Cancel implements system.Scheduler.
func (s Scheduler) Cancel(ctx context.Context, c *system.Client, id system.Identity) error {
	_, err := c.Run(ctx, nil, system.LocateIn("qdel", s.SearchPath(c)), id.Number)
	return err
}
