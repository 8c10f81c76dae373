package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/release"
)

// releaseWait bounds each step of a test with an earlier release. Only a failing test waits that long.
const releaseWait = 2 * time.Minute

// forEachRelease runs a test with a cluster that is still to be booted. Releases cannot restore a connection
// that a name service has closed, so their user is one that /etc/passwd has.
func forEachRelease(t *testing.T, test func(c *cluster, rel release.Commit)) {
	forReleases(t, release.All(), test)
}

func forReleases(t *testing.T, releases []release.Commit, test func(c *cluster, rel release.Commit)) {
	asOneUser(t, func(t *testing.T, u user) {
		if u.cred != nil {
			const daemon = 1
			u.uid, u.cred = daemon, &syscall.Credential{Uid: daemon, Gid: daemon}
		}
		for _, rel := range releases {
			t.Run(string(rel), func(t *testing.T) {
				c := prepare(t, u)
				c.lacksPages = rel.MayLackPages()
				test(c, rel)
			})
		}
	})
}

// withPrograms returns the same cluster, commanded with the lam and mpirun in dir.
func (c *cluster) withPrograms(dir string) *cluster {
	other := *c
	other.bins = dir
	return &other
}

// awaitText waits until the command has printed text.
func (r *run) awaitText(text string) {
	r.c.t.Helper()
	printed := func() bool { return strings.Contains(r.out.String(), text) }
	if !eventually(releaseWait, func() bool { return printed() || r.ended() }) || !printed() {
		r.c.t.Fatalf("%v did not print %q:\n%s%s", r.cmd.Args, text, r.out.String(), r.err.String())
	}
}

// endsResumed is endsWith(0) for a job that has resumed from an image of the cluster's release.
func (r *run) endsResumed() string {
	r.c.t.Helper()
	if !r.c.lacksPages {
		return r.endsWith(0)
	}
	out := r.endsWith(job.ExitInternal)
	var findings []string
	harmless := false
	for line := range strings.Lines(r.err.String()) {
		if strings.HasSuffix(line, ":\n") {
			harmless = strings.Contains(line, "not change results")
		} else if !harmless && strings.HasPrefix(line, "lam attach:   ") {
			findings = append(findings, line)
		}
	}
	if len(findings) != 1 || !strings.Contains(findings[0], release.LackOfPages) {
		r.c.t.Fatal(r.err.String())
	}
	return out
}

// endsWith checks the exit code of the command, and returns its output.
func (r *run) endsWith(want int) string {
	r.c.t.Helper()
	code, out := r.wait()
	if code != want || strings.Contains(r.err.String(), "mpirun: output of job") {
		r.c.t.Fatalf("%v: exit code %d, want %d and complete output\n%s%s", r.cmd.Args, code, want, out, r.err.String())
	}
	return out
}

// awaitNewestJob waits until the job that was submitted last is running.
func (c *cluster) awaitNewestJob() (id job.ID) {
	c.t.Helper()
	c.await(releaseWait, "a running job", func() bool {
		all := c.jobs()
		if len(all) == 0 {
			return false
		}
		id = all[len(all)-1].Job
		return all[len(all)-1].State == job.Running
	})
	return id
}

// stagedJob is testdata/stages.c on two nodes. It goes on only when the test lets it.
type stagedJob struct {
	*run
	id   job.ID
	dir  string
	want string // the output under the MPI's own launcher
}

// newStaged makes the directories of a job and of its undisturbed run, whose gates are open.
func (c *cluster) newStaged() *stagedJob {
	c.t.Helper()
	s := &stagedJob{dir: strings.TrimSpace(c.must("/bin/mktemp", "-d", "-p", c.dir))}
	c.must("/bin/sh", "-c", `cd "$0" && mkdir plain job gates open && touch open/0 open/1 open/2`, s.dir)
	return s
}

// startStaged runs the program undisturbed, then starts it as a job and waits for its first stage.
func (c *cluster) startStaged(input string, flags ...string) *stagedJob {
	c.t.Helper()
	s := c.newStaged()
	if err := progtest.BuildMPI(c.t.Context(), ".", s.dir+"/stages", "-O1", "testdata/stages.c"); err != nil {
		c.t.Fatal(err)
	}
	s.launch(c, []string{progtest.NeedMPI(c.t)}, input, flags...)
	return s
}

// launch is startStaged for a program that is built. plain is the command of its MPI's launcher.
func (s *stagedJob) launch(c *cluster, plain []string, input string, flags ...string) {
	c.t.Helper()
	start := func(launcher, dir, gates string, args ...string) *run {
		args = append(args, "-n", "2", s.dir+"/stages", filepath.Join(s.dir, gates))
		cmd := c.command(3*releaseWait, launcher, args...)
		cmd.Dir = filepath.Join(s.dir, dir)
		if input != "" {
			cmd.Args, cmd.Stdin = append(cmd.Args, "stdin"), strings.NewReader(input)
		}
		return c.follow(cmd)
	}
	s.want = start(plain[0], "plain", "open", plain[1:]...).endsWith(0)
	s.run = start("mpirun", "job", "gates", append(flags, "-ppn", "1", "--ckpt-interval", "1h")...)
	s.awaitText("stage 0")
	s.id = c.awaitNewestJob()
}

// pass lets the job go on after these stages.
func (s *stagedJob) pass(stages ...int) {
	for _, n := range stages {
		s.c.must("/bin/touch", fmt.Sprintf("%s/gates/%d", s.dir, n))
	}
}

// repeatStage takes a checkpoint, lets the job compute its second stage, and fails the node of rank 0.
func (s *stagedJob) repeatStage() {
	s.c.must("lam", "checkpoint", s.id.String())
	s.pass(0)
	s.awaitText("stage 1")
	s.c.loseNode(s.id, 0)
}

// vacate returns what the job has printed.
func (s *stagedJob) vacate() string {
	s.c.must("lam", "vacate", s.id.String())
	return s.endsWith(job.ExitCheckpoint)
}

// restartOn runs the vacated job to its end, and returns what it prints.
func (s *stagedJob) restartOn(c *cluster) string {
	s.pass(0, 1, 2)
	return c.startCommand(releaseWait, "lam", "restart", "--attach", s.id.String()).endsResumed()
}

// wantUndisturbed compares output and files with those of the undisturbed run.
func (s *stagedJob) wantUndisturbed(output string) {
	t := s.c.t
	t.Helper()
	if diff := cmp.Diff(s.want, output); diff != "" {
		t.Errorf("output (-undisturbed +job):\n%s", diff)
	}
	if diff := cmp.Diff(s.results("plain"), s.results("job")); diff != "" {
		t.Errorf("files (-undisturbed +job):\n%s", diff)
	}
}

// results reads the files of a run, without the hidden journals.
func (s *stagedJob) results(dir string) map[string]string {
	names, err := filepath.Glob(filepath.Join(s.dir, dir, "[^.]*"))
	if err != nil || len(names) == 0 {
		s.c.t.Fatalf("no files in %s: %v", dir, err)
	}
	files := map[string]string{}
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			s.c.t.Fatal(err)
		}
		files[filepath.Base(name)] = string(text)
	}
	return files
}

// listing returns the JSON values that a command of lam prints.
func (c *cluster) listing(command string) (values []any) {
	c.t.Helper()
	for dec := json.NewDecoder(strings.NewReader(c.must("lam", strings.Fields(command+" -o json")...))); dec.More(); {
		var v any
		if err := dec.Decode(&v); err != nil {
			c.t.Fatalf("lam %s: %v", command, err)
		}
		values = append(values, v)
	}
	return values
}

// fieldsLike removes the fields that model lacks from the JSON value v, and returns v: releases may add fields.
func fieldsLike(model, v any) any {
	switch v := v.(type) {
	case map[string]any:
		known, _ := model.(map[string]any)
		for key := range v {
			if field, ok := known[key]; ok {
				fieldsLike(field, v[key])
			} else {
				delete(v, key)
			}
		}
	case []any:
		known, _ := model.([]any)
		for i := range min(len(known), len(v)) {
			fieldsLike(known[i], v[i])
		}
	}
	return v
}
