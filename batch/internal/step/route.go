package step

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
)

// route is the meaning of a value of --input, --output or --error.
type route struct {
	pattern string // of a file name; empty for srun's own stream
	onNodes bool   // the nodes open the files, and not srun
	only    int    // the one task that is connected; -1 for all
}

var placeholder = regexp.MustCompile(`%(\d*)([%A-Za-z])`)

func newRoute(value string, tasks int) route {
	if rank, err := strconv.Atoi(value); err == nil && rank >= 0 && rank < tasks {
		return route{only: rank}
	}
	switch strings.ToLower(value) {
	case "", "all", "-":
		return route{only: -1}
	case "none", os.DevNull:
		return route{pattern: os.DevNull, onNodes: true, only: -1}
	}
	r := route{pattern: value, only: -1}
	for _, m := range placeholder.FindAllStringSubmatch(value, -1) {
		r.onNodes = r.onNodes || strings.Contains("tnNu", m[2]) && !strings.Contains(value, `\`)
	}
	return r
}

// taskFile returns the file that a node opens for a task's stream, "" if the stream goes through srun.
func (p *Plan) taskFile(r route, nodeID, rank int) string {
	switch {
	case r.only >= 0 && r.only != rank:
		return os.DevNull
	case r.onNodes:
		return within(p.dir(), p.fileName(r.pattern, nodeID, rank))
	}
	return ""
}

// ownFile returns the file that srun opens for a stream, "" for none.
func (p *Plan) ownFile(r route) string {
	if r.onNodes {
		return ""
	}
	return p.fileName(r.pattern, 0, 0)
}

const (
	noArrayIndex = "4294967294" // Slurm's %a outside of a job array
	maxPadding   = 10
)

// fileName fills in a pattern. Source: "filename pattern" in srun(1).
func (p *Plan) fileName(pattern string, nodeID, rank int) string {
	if strings.Contains(pattern, `\`) {
		return strings.NewReplacer(`\\`, `\`, `\`, "").Replace(pattern)
	}
	env := p.Job.Env
	index := cmp.Or(env["SLURM_ARRAY_TASK_ID"], noArrayIndex)
	numbers := map[string]string{
		"A": cmp.Or(env["SLURM_ARRAY_JOB_ID"], p.Job.ID), "a": index, "j": p.Job.ID, "J": p.Job.ID,
		"s": strconv.Itoa(p.ID), "n": strconv.Itoa(nodeID), "t": strconv.Itoa(rank),
	}
	if !p.Job.Site.Before(24, 5) {
		numbers["b"] = index[len(index)-1:]
	}
	texts := map[string]string{
		"%": "%", "N": p.Layout[nodeID].Node.Name, "S": env["SLURM_JOB_SLUID"],
		"u": cmp.Or(env["SLURM_JOB_USER"], env["USER"]), "x": cmp.Or(env["SLURM_JOB_NAME"], "(null)"),
	}
	return placeholder.ReplaceAllStringFunc(pattern, func(field string) string {
		m := placeholder.FindStringSubmatch(field)
		number, ok := numbers[m[2]]
		if !ok {
			return cmp.Or(texts[m[2]], field)
		}
		width, _ := strconv.Atoi(m[1]) // 0 if there is none
		if number = fmt.Sprintf("%0*s", min(width, maxPadding), number); m[2] == "J" {
			number += "." + numbers["s"]
		}
		return number
	})
}
