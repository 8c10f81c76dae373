// Package gridengine is the system.Scheduler of Grid Engine. A job gets its next run by exiting with 99, and
// on several nodes by qmod -rj.
package gridengine

import (
	"cmp"
	"context"
	"encoding/xml"
	"fmt"
	"html"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
)

// Scheduler implements system.Scheduler.
type Scheduler struct{}

// Traits implements system.Scheduler. qrsh is a link to qsh.
func (Scheduler) Traits() system.Traits {
	return system.Traits{
		Kind: system.KindGridEngine, Submit: "qsub", Informs: "--version -help", Help: "--help", Lists: "-l -v -ac", Sign: "qconf",
		NumberVariable: "JOB_ID", Starters: []string{"qrsh"},
		Clients: strings.Fields("qsub qstat qselect qdel qalter qhold qrls qresub qmod qconf qhost qquota qacct qsh"),
	}
}

// SearchPath implements system.Scheduler. The last directory is where Debian's wrappers lead.
func (Scheduler) SearchPath(c *system.Client) string {
	return c.Getenv("SGE_BINARY_PATH") + ":" + c.Getenv("PATH") + ":" + c.Getenv("SGE_O_PATH") + ":/usr/lib/gridengine"
}

func locate(c *system.Client, name string) string {
	return system.LocateIn(name, Scheduler{}.SearchPath(c))
}

// ask runs a command of Grid Engine.
func ask(ctx context.Context, c *system.Client, name string, args ...string) (string, error) {
	return c.Run(ctx, nil, locate(c, name), args...)
}

// findServer identifies the qmaster that Grid Engine's commands ask. The default root is that of Debian's wrappers.
func findServer(c *system.Client) system.Identity {
	cell := filepath.Join(cmp.Or(c.Getenv("SGE_ROOT"), "/var/lib/gridengine"), cmp.Or(c.Getenv("SGE_CELL"), "default"))
	id := system.Identity{Kind: system.KindGridEngine, Origin: cell + ":" + cmp.Or(c.Getenv("SGE_QMASTER_PORT"), "6444")}
	if master, err := os.ReadFile(filepath.Join(cell, "common/act_qmaster")); err == nil {
		id.Server = strings.TrimSpace(string(master)) + ":" + id.Origin
	}
	return id
}

// Identify implements system.Detector.
func (Scheduler) Identify(_ context.Context, c *system.Client, j *system.Job) bool {
	spool := c.Getenv("SGE_JOB_SPOOL_DIR")
	if spool == "" || c.Getenv("JOB_ID") == "" {
		return false
	}
	j.Identity, j.First = findServer(c), c.Getenv("RESTARTED") == "0"
	j.Identity.Number, j.Identity.Submitted = c.Getenv("JOB_ID"), system.ReadAssignments(filepath.Join(spool, "config"))["submission_time"]
	return true
}

// Query implements system.Scheduler. It takes a task for ended once its whole array has.
func (Scheduler) Query(ctx context.Context, c *system.Client, id system.Identity) (system.Status, error) {
	if here := findServer(c); here.Server == "" {
		return system.Status{}, system.ErrCannotAsk
	} else if id.OtherServer(here) {
		return system.Status{}, system.OtherServerError(id, here.Server)
	}
	switch text, err := ask(ctx, c, "qstat", "-xml", "-j", id.Number); {
	case err != nil:
		return system.Status{}, err
	case strings.Contains(text, "<detailed_job_info"):
		return system.Status{Error: findError(text)}, nil
	case strings.Contains(text, "<unknown_jobs"):
		return system.Status{Ended: true, Unknown: true}, nil
	}
	return system.Status{}, fmt.Errorf("the output of qstat -xml -j %s is not understood", id.Number)
}

var errorReason = regexp.MustCompile(`<QIM_message>([^<]+)`)

// findError returns why qstat -xml -j shows a job in the error state, or "".
func findError(text string) string {
	if m := errorReason.FindStringSubmatch(text); m != nil {
		return html.UnescapeString(m[1])
	}
	return ""
}

var jobVariable = regexp.MustCompile(`>` + system.JobVariable + `</VA_variable>\s*<VA_value>([^<]+)`)

// JobVariables implements system.Scheduler.
func (Scheduler) JobVariables(ctx context.Context, c *system.Client, user string) (map[system.Identity]string, error) {
	var list struct {
		XMLName xml.Name `xml:"job_info"`
		Waiting []string `xml:"job_info>job_list>JB_job_number"`
		Running []string `xml:"queue_info>job_list>JB_job_number"`
	}
	text, err := ask(ctx, c, "qstat", "-xml", "-s", "prs", "-u", user)
	if err == nil {
		err = xml.Unmarshal([]byte(strings.ToValidUTF8(text, "?")), &list)
	}
	numbers := slices.Compact(slices.Concat(list.Waiting, list.Running))
	if err != nil || len(numbers) == 0 {
		return nil, err
	}
	text, err = ask(ctx, c, "qstat", "-xml", "-j", strings.Join(numbers, ","))
	named, id := map[system.Identity]string{}, findServer(c)
	for record := range strings.SplitSeq(text, "<JB_job_number>") { // values of variables can make it invalid XML
		if m := jobVariable.FindStringSubmatch(record); m != nil {
			id.Number, _, _ = strings.Cut(record, "<")
			named[id] = m[1]
		}
	}
	return named, err
}

// Cancel implements system.Scheduler.
func (s Scheduler) Cancel(ctx context.Context, c *system.Client, id system.Identity) error {
	_, err := c.Run(ctx, nil, system.LocateIn("qdel", s.SearchPath(c)), id.Number)
	return err
}
