package scripts

import (
	"bytes"
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
)

// fault is what happens to a job while its program waits at a point.
type fault struct{ kind, point string }

func (f fault) losesNode() bool { return f.kind == "lose" || f.kind == "crash" }

// arm makes programs wait at the point of a fault.
func (r *run) arm(f fault) {
	must(r.t, os.Symlink(rand.Text()[:12], filepath.Join(r.holds, f.point)))
}

// await waits until a program is at the point of a fault, or the job has ended. It returns Slurm's record of the job.
func (r *run) await(f fault) map[string]string {
	name, err := os.Readlink(filepath.Join(r.holds, f.point))
	must(r.t, err)
	return r.c.Until(r.id, limit, "at "+f.point, func(job map[string]string) bool {
		return ended(job) || job["JobState"] == "RUNNING" && hasProcess(name)
	})
}

// disarm lets programs pass the point of a fault.
func (r *run) disarm(f fault) { must(r.t, os.Remove(filepath.Join(r.holds, f.point))) }

// suffer injects the faults in order, as long as the job lasts, and returns how many that were. Each run
// of the job has another first node than the one before.
func (r *run) suffer(s script) int {
	faults, between := s.faults, s.between
	if s.nextNodes != nil {
		between = func(f fault) {
			n := s.nextNodes[slices.Index(faults, f)]
			r.c.Control("update", "JobId="+r.id, "NumNodes="+n+"-"+n)
		}
	}
	release := func() {}
	for i, f := range faults {
		job := r.await(f)
		release()
		if ended(job) {
			return i
		}
		if i > 0 && s.nextNodes != nil && job["NumNodes"] != s.nextNodes[i-1] {
			r.t.Errorf("run %d has %s nodes", i+1, job["NumNodes"])
		}
		if s.before != nil {
			s.before(f)
		}
		release = r.inject(f, job)
		if !f.losesNode() || s.spares == 0 && between != nil {
			r.c.Until(r.id, limit, "requeued", func(now map[string]string) bool {
				return ended(now) || now["Restarts"] != job["Restarts"] && now["JobState"] != "COMPLETING"
			})
			r.logOutput()
			if between != nil {
				r.c.Control("uhold", r.id)
				between(f)
				if state := r.c.Job(r.id)["JobState"]; state != "PENDING" {
					r.t.Fatalf("between two runs the job is %s", state)
				}
				r.c.Control("release", r.id)
			}
		}
		r.disarm(f)
	}
	r.c.Until(r.id, limit, "over", ended)
	release()
	return len(faults)
}

// logOutput logs the messages of a run, which the next one may roll back.
func (r *run) logOutput() {
	files, _ := filepath.Glob(r.dir + "/slurm-*.out") // the pattern is good
	for _, name := range files {
		if text, err := os.ReadFile(name); err == nil {
			progtest.WantNoRefusal(r.t, string(text))
			r.t.Logf("a run has ended:\n%s", bytes.Join(message.FindAll(text, -1), nil))
		}
	}
}

// inject causes a fault. The job's first node stays unavailable until release.
func (r *run) inject(f fault, job map[string]string) (release func()) {
	node := job["BatchHost"]
	switch f.kind {
	case "preempt":
		urgent := r.c.Submit("#!/bin/sh\nexec sleep 1800\n", "--partition=urgent", "--exclusive", "--output=/dev/null", slurmtest.On([]string{node}))
		return func() { r.c.Cancel(urgent) }
	case "requeue":
		release = r.drain(node)
		r.c.Control("requeue", r.id)
	case "limit":
		release = r.drain(node)
		r.c.Control("update", "JobId="+r.id, "TimeLimit=1")
	case "lose":
		node = strings.Fields(r.c.Control("show", "hostnames", job["NodeList"]))[1]
		fallthrough
	case "crash":
		r.c.PowerOff(node)
		return func() {}
	default:
		r.t.Fatalf("there is no fault %q", f.kind)
	}
	return release
}

func (r *run) drain(node string) (release func()) {
	r.c.Control("update", "NodeName="+node, "State=DRAIN", "Reason=test")
	return func() { r.c.Control("update", "NodeName="+node, "State=UNDRAIN") }
}

// ended leaves out TIMEOUT, from which lam requeues a job.
func ended(job map[string]string) bool {
	return slices.Contains([]string{"COMPLETED", "FAILED", "CANCELLED"}, job["JobState"])
}

// hasProcess reports whether a process of any node has that name.
func hasProcess(name string) bool {
	files, _ := filepath.Glob("/proc/[0-9]*") // the pattern is good
	return slices.ContainsFunc(files, func(dir string) bool {
		text, err := os.ReadFile(dir + "/comm")
		return err == nil && string(text) == name+"\n"
	})
}
