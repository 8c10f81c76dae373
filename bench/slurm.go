package bench

// The parts that submit jobs to Slurm.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// slurm is a Slurm that answers.
type slurm struct {
	dir string // its nodes see it
	env []string

	login []string // see Nodes.Login; nil: commands run as this process
}

// onSlurm measures with a Slurm, or adds a row that says why it cannot.
func (s *speed) onSlurm(title string, measure func(slurm) error) (err error) {
	missing := errors.New("no Slurm was given")
	if s.WithSlurm != nil {
		missing = s.WithSlurm(func(shared string, env []string) {
			// Jobs get default settings, and the nodes' own temporary directory.
			at := slurm{env: append(slices.DeleteFunc(os.Environ(), func(v string) bool {
				return strings.HasPrefix(v, "LAM_") || strings.HasPrefix(v, "TMPDIR=")
			}), env...)}
			if shared, err = filepath.Abs(shared); err == nil {
				at.dir, err = os.MkdirTemp(shared, "lambench")
			}
			if err == nil {
				err = errors.Join(measure(at), os.RemoveAll(at.dir))
			}
		})
	}
	if missing != nil {
		s.add(title, "", Sample{}, "skipped: "+oneLine(missing))
	}
	return err
}

// batchJob is a submitted script. Its output and its list of jobs are beside its working directory.
type batchJob struct {
	slurm
	id string
}

// submitted makes a turn of what is done to a job. sbatch is a command with its options.
func (at slurm) submitted(sbatch []string, script string, do func(context.Context, batchJob) error) turn {
	return func(ctx context.Context, _ string) error {
		dir, err := os.MkdirTemp(at.dir, "")
		if err != nil {
			return err
		}
		j := batchJob{slurm: slurm{dir, slices.Concat(at.env, []string{"LAM_BATCH_INDEX=" + filepath.Join(dir, "index"), "SLURM_TIME_FORMAT=%s"}), at.login}}
		if err := errors.Join(os.Mkdir(j.path("work"), 0o700), os.WriteFile(j.path("job.sh"), []byte("#!/bin/sh\n"+script+"\n"), 0o600),
			at.giveToUser(dir, j.path("work"), j.path("job.sh"))); err != nil {
			return err
		}
		id, err := j.ask(ctx, slices.Concat(sbatch, []string{"--parsable", "--output", j.path("output"), j.path("job.sh")})...)
		if err != nil {
			return err
		}
		j.id, _, _ = strings.Cut(id, ";") // the name of the cluster may follow
		if err = do(ctx, j); err != nil {
			err = fmt.Errorf("job %s: %w: %s", j.id, err, lastLines(j.output()))
		}
		return errors.Join(err, j.cancel(ctx), os.RemoveAll(dir))
	}
}

// giveToUser gives files to the owner of the shared directory, if jobs run as that user.
func (at slurm) giveToUser(paths ...string) error {
	var st syscall.Stat_t
	err := syscall.Stat(at.dir, &st)
	for _, path := range paths {
		if err == nil && at.login != nil {
			err = os.Chown(path, int(st.Uid), int(st.Gid))
		}
	}
	return err
}

func (at slurm) path(name string) string { return filepath.Join(at.dir, name) }

// output is empty until the job has started.
func (j batchJob) output() []byte {
	text, _ := os.ReadFile(j.path("output"))
	return text
}

// ask runs a command where the job is submitted, and returns what it prints.
func (j batchJob) ask(ctx context.Context, words ...string) (string, error) {
	line := words
	if j.login != nil {
		line = slices.Concat(j.login, []string{"env", "--chdir=" + j.path("work")}, words)
	}
	cmd := command(ctx, slices.Concat(j.env, []string{"PWD=" + j.path("work")}), line[0], line[1:]...)
	var said bytes.Buffer
	cmd.Dir, cmd.Stderr = j.path("work"), &said
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", filepath.Base(words[0]), err, lastLines(said.Bytes()))
	}
	return strings.TrimSpace(string(out)), nil
}

// field returns what squeue prints of the job in a format.
func (j batchJob) field(ctx context.Context, format string) (string, error) {
	return j.ask(ctx, "squeue", "--noheader", "--states=all", "--jobs", j.id, "--format", format)
}

// await waits until the job has ended, and returns its state; or until done, if there is one, and returns "".
func (j batchJob) await(ctx context.Context, every time.Duration, done func() (bool, error)) (string, error) {
	for {
		state, err := j.field(ctx, "%T")
		if err != nil || !hasWord("PENDING CONFIGURING RUNNING COMPLETING", state) {
			return state, err
		}
		if done != nil {
			if over, err := done(); over || err != nil {
				return "", err
			}
		}
		if err := pause(ctx, every); err != nil {
			return "", err
		}
	}
}

// cancel ends the job, also when ctx has ended.
func (j batchJob) cancel(ctx context.Context) error {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Minute)
	defer stop()
	_, err := j.ask(ctx, "scancel", "--quiet", j.id)
	if err == nil {
		_, err = j.await(ctx, time.Second/2, nil)
	}
	return err
}

// storedBytes reads the size of the last checkpoint from lam jobs --batch -o json; 0 if there is none.
func storedBytes(listed string) (int64, error) {
	var jobs []struct {
		Checkpoint struct {
			Bytes int64 `json:"size_bytes"`
		} `json:"checkpoint"`
	}
	if err := json.Unmarshal([]byte(listed), &jobs); err != nil || len(jobs) == 0 {
		return 0, err
	}
	return jobs[0].Checkpoint.Bytes, nil
}

// longestPause waits for a checkpoint of so many megabytes, and returns the program's longest pause until then.
func (j batchJob) longestPause(ctx context.Context, lam string, mb int) (longest time.Duration, err error) {
	var stored time.Time
	state, err := j.await(ctx, time.Second, func() (bool, error) {
		if !stored.IsZero() {
			all := parseTicks(string(j.output()))
			longest, _ = all.pauses(time.Time{})
			return len(all.after(stored)) > 0, nil
		}
		listed, err := j.ask(ctx, lam, "jobs", "--batch", "-o", "json")
		if err != nil {
			return false, err
		}
		size, err := storedBytes(listed)
		if size >= int64(mb)*megabyte {
			stored = time.Now()
		}
		return false, err
	})
	if state != "" {
		err = fmt.Errorf("%s before its checkpoint", state)
	}
	return longest, err
}

// srun compares the stall of a task of srun with that of a program that the script starts itself.
func (s *speed) srun(ctx context.Context, mb int) error {
	title := fmt.Sprintf("stall of %d MB under lam sbatch and srun", mb)
	return s.onSlurm(title, func(at slurm) error {
		if err := Build(ctx, at.dir, heap); err != nil {
			return err
		}
		timed := func(launcher string, ms *Sample) turn {
			// The start of srun takes a checkpoint, which is not to have a part of the memory.
			script := fmt.Sprintf("%s sh -c 'sleep 2; exec ../../%s %d %d'", launcher, heap, mb, heapChanges)
			sbatch := []string{s.Lam, "sbatch", "--nodes=1", "--lam-interval=8s", "--time=20", fmt.Sprintf("--mem=%dM", 2*mb+900)}
			return at.submitted(sbatch, script, func(ctx context.Context, j batchJob) error {
				longest, err := j.longestPause(ctx, s.Lam, mb)
				ms.Add(Millis(longest))
				return err
			})
		}
		var task, direct Sample
		if err := s.inTurns(ctx, timed("srun", &task), timed("", &direct)); err != nil {
			return err
		}
		s.add(title, "ms", task, "as the program sees it")
		s.add("  without srun", "ms", direct, "")
		s.ratio("ratio", task, direct, srunBar)
		return nil
	})
}

// finish waits for the job to succeed, and returns for how many seconds Slurm has run it.
func (j batchJob) finish(ctx context.Context) (float64, error) {
	state, err := j.await(ctx, 5*time.Second, nil)
	if err != nil || state != "COMPLETED" {
		return 0, cmp.Or(err, fmt.Errorf("it is %s", state))
	}
	times, err := j.field(ctx, "%S %e")
	if err != nil {
		return 0, err
	}
	var start, end float64
	if _, err := fmt.Sscan(times, &start, &end); err != nil {
		return 0, fmt.Errorf("squeue: %q are not a start and an end: %w", times, err)
	}
	return end - start, nil
}
