package batchjobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/cmd/lam/internal/batch/system"
)

// Slurm asks about all jobs of the user at once, and keeps the answers.
type Slurm struct {
	Getenv func(string) string

	local  string            // name of the default cluster
	silent error             // why that is not known
	queues map[string]*queue // by cluster
}

// queue is the jobs that a cluster knows. It forgets them some minutes after their end.
type queue struct {
	states map[string]string   // by id
	tasks  map[string][]string // ids, by array
	err    error
}

var slurmName = regexp.MustCompile(`^slurm-(?:(.+)-)?(\d+(?:_\d+)?)$`)

// shortID returns what the batch system calls the job of a full name.
func shortID(name string) string {
	if m := slurmName.FindStringSubmatch(name); m != nil {
		return m[2]
	}
	return strings.TrimPrefix(name, "job-")
}

var userDefault = regexp.MustCompile(`^(SQUEUE_|SCONTROL_|SLURM_CLUSTERS=)`)

// ask runs a command without the user's default options, which could hide jobs.
func (s *Slurm) ask(ctx context.Context, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, system.AskLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, system.Locate(name, s.Getenv), args...)
	cmd.Env, cmd.WaitDelay = slices.DeleteFunc(os.Environ(), userDefault.MatchString), time.Second
	for _, key := range system.ScriptVariables() {
		if value := s.Getenv(key); value != "" {
			cmd.Env = append(cmd.Env, key+"="+value)
		}
	}
	out, err := cmd.Output()
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		first, _, _ := strings.Cut(string(exit.Stderr), "\n")
		err = fmt.Errorf("%s: %w: %s", name, cmp.Or(ctx.Err(), err), first)
	}
	return string(out), err
}

var clusterName = regexp.MustCompile(`(?m)^ClusterName *= *(\S+)`)

func (s *Slurm) cluster(ctx context.Context) (string, error) {
	if s.local == "" && s.silent == nil {
		config, err := s.ask(ctx, "scontrol", "show", "config")
		if m := clusterName.FindStringSubmatch(config); m != nil {
			s.local = system.FileName(m[1])
		} else {
			s.silent = cmp.Or(err, errors.New("scontrol does not name the cluster"))
		}
	}
	return s.local, s.silent
}

// FullName returns the name of a job that sbatch has accepted. cluster is empty for the default one.
func (s *Slurm) FullName(ctx context.Context, id, cluster string) (_ string, err error) {
	if cluster == "" {
		cluster, err = s.cluster(ctx)
	}
	return "slurm-" + system.FileName(cluster) + "-" + id, err
}

// queueOf returns the queue of the cluster in a full name; nil for other batch systems.
func (s *Slurm) queueOf(ctx context.Context, name string) *queue {
	m := slurmName.FindStringSubmatch(name)
	if m == nil {
		return nil
	}
	if q := s.queues[m[1]]; q != nil {
		return q
	}
	if s.queues == nil {
		s.queues = map[string]*queue{}
	}
	local, err := s.cluster(ctx)
	q := &queue{map[string]string{}, map[string][]string{}, err}
	if s.queues[m[1]] = q; err != nil {
		return q
	}
	args := []string{"--noheader", "--all", "--array", "--states=all", "--user=" + strconv.Itoa(os.Getuid()), "--format=%i|%T"}
	if m[1] != local && m[1] != "" {
		args = append(args, "--clusters="+m[1])
	}
	var text string
	text, q.err = s.ask(ctx, "squeue", args...)
	for line := range strings.Lines(text) {
		id, state, _ := strings.Cut(strings.TrimSpace(line), "|")
		q.states[id] = state
		if array, _, ok := strings.Cut(id, "_"); ok {
			q.tasks[array] = append(q.tasks[array], id)
		}
	}
	return q
}

// isOver reports whether a job in a state of queue has ended for good.
func isOver(state string) bool { return state == "" || system.SlurmEnded(state) }
