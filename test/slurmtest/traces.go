package slurmtest

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// What a site sees of a job: its processes, and its use of the nodes.

// Strays lists processes of User on the nodes that are in no step of a job.
func (c *Cluster) Strays(id string) (all []string) {
	c.t.Helper()
	found := 0
	for _, node := range c.Nodes {
		for _, name := range controllers() {
			err := c.eachGroup(name, node, func(dir string) {
				text, _ := os.ReadFile(dir + "/cgroup.procs") // a group that has ended has none
				for pid := range strings.FieldsSeq(string(text)) {
					status, _ := os.ReadFile("/proc/" + pid + "/status") // it may have ended
					if !strings.Contains(string(status), "\nUid:\t"+c.User.Uid+"\t") {
						continue
					}
					if found++; !strings.Contains(dir+"/", "/job_"+id+"/step_") {
						line, _ := os.ReadFile("/proc/" + pid + "/cmdline") // for people
						all = append(all, fmt.Sprintf("%s: %s", dir, strings.ReplaceAll(string(line), "\x00", " ")))
					}
				}
			})
			if err != nil {
				c.t.Fatal(err)
			}
		}
	}
	if found == 0 {
		c.t.Errorf("nothing runs of job %s", id)
	}
	return all
}

// Usage is what sacct reports for a step.
type Usage struct {
	Name   string
	State  string
	CPU    string // [DD-[HH:]]MM:SS.mmm
	Memory int    // the most that a task had, in MB
}

// Usage returns what the accounting has of the steps of a job that has ended.
func (c *Cluster) Usage(id string) (steps []Usage) {
	c.t.Helper()
	c.await(bootLimit, func() error {
		out := c.output(c.Command("sacct", "--noheader", "--parsable2", "--units=M", "--jobs="+id, "--format=JobID,JobName,End,TotalCPU,MaxRSS,State"))
		steps = nil
		for line := range strings.Lines(out) {
			f := strings.Split(strings.TrimSpace(line), "|")
			if len(f) != 6 || f[2] == "Unknown" {
				return fmt.Errorf("job %s has not ended: %s", id, out)
			}
			if f[0] == id {
				continue
			}
			mb, _ := strconv.ParseFloat(strings.TrimSuffix(f[4], "M"), 64) // none of a lost step
			steps = append(steps, Usage{f[1], f[5], f[3], int(mb)})
		}
		if len(steps) == 0 {
			return fmt.Errorf("no steps of job %s: %s", id, out)
		}
		return nil
	})
	return steps
}
