package script

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// Again submits r as a job that resumes the ledger in a directory. The options of s win over those of r.
//
// Expected errors: as Run; one for options that would make another job of it.
func (s *Submission) Again(ctx context.Context, r Request, ledger string) error {
	if s.Wrap != nil || len(s.Script) > 0 || s.Scheduler == nil && has(s.Options, "array") {
		return &apierror.Exit{Code: job.ExitUsage, Err: errors.New("a job resumes with its own script, arguments and array index: name one job, and give only other options")}
	}
	if _, err := os.Stat(r.Dir); err != nil {
		return fmt.Errorf("the job needs the directory that it was submitted from: %w", err)
	}
	if s.Scheduler == nil {
		if has(s.Options, "quiet") { // Accepted needs the line
			s.Options, s.Stdout = without(s.Options, "quiet"), io.Discard
		}
		r.overrule(s.Options)
	}
	s.task = r.Task()
	r.Variables = slices.DeleteFunc(slices.Clone(r.Variables), func(v string) bool { return strings.HasPrefix(v, system.JobVariable+"=") })
	r.Variables = append(r.Variables, system.JobVariable+"="+filepath.Base(ledger))
	s.env = append(r.environment(os.Environ()), r.Variables...)
	r.Env, r.Resumes, r.Signal = sbatchVariables(s.env), ledger, cmp.Or(s.Signal, r.Signal)
	if s.Settings, s.plain, s.Dir = r.Settings, r.Plain, filepath.Dir(ledger); s.Scheduler != nil {
		return s.againFor(ctx, r)
	}
	s.Options = r.Options
	return s.submitAs(ctx, filepath.Base(cmp.Or(r.Path, "script")), r.Text, r.Args...)
}

// overrule drops the options that held for one submission only, and adds new ones.
func (r *Request) overrule(options []string) {
	r.drop("array", "begin", "deadline", "dependency", "export-file", "hold", "no-requeue", "parsable", "quiet", "wait")
	env := parseEnv(r.Env)
	own := []string{"--job-name=" + r.Name()}
	if task := r.Task(); task != "" {
		own = append(own, "--array="+task)
	}
	if r.Plain { // only variables reach its calls of lam
		own = append(own, "--export=ALL")
	}
	if has(slices.Concat(directives(r.Text), r.Options), "clusters") { // it may have named several
		own = append(own, "--clusters="+env["SLURM_CLUSTER_NAME"])
	}
	for _, rivals := range [][]string{{"mem", "mem-per-cpu", "mem-per-gpu"}, {"exclusive", "oversubscribe"}, {"core-spec", "thread-spec"}} {
		if has(options, rivals...) {
			r.drop(rivals...)
		} else if has(r.Options, rivals...) {
			r.Text = withoutDirectives(r.Text, rivals...)
		}
	}
	r.Options = slices.DeleteFunc(r.Options, func(word string) bool { return slices.Contains(own, word) }) // from the last time
	r.Options = slices.Concat(r.Options, own, options)
}

// The kinds of variables, by name.
var (
	ofLogin = regexp.MustCompile(`^(SLURM_(CONF|CONF_SERVER|JWT)|SSH_.*|KRB5CCNAME|DISPLAY|XDG_(RUNTIME_DIR|SESSION_ID)|LAM_OLD_PROGRAMS)$`)
	ofUser  = regexp.MustCompile(`^SLURM_(CLUSTERS|CPU_BIND|EXPORT_ENV|HINT|MPI_TYPE)$`)
	ofRun   = regexp.MustCompile(`^(SLURMD?_.*|SBATCH_(ARRAY_INX|WAIT|NO_REQUEUE)|LAM_SCRIPT.*|TMPDIR|HOSTNAME|ENVIRONMENT|.*_VISIBLE_DEVICES|GPU_DEVICE_ORDINAL)$`)
)

// environment returns that of the job, without what Slurm has added, and with the credentials of the present one.
func (r *Request) environment(present []string) []string {
	env := parseEnv(r.Env)
	maps.DeleteFunc(env, func(key, _ string) bool {
		return ofLogin.MatchString(key) || ofRun.MatchString(key) && !ofUser.MatchString(key)
	})
	for key, value := range parseEnv(present) {
		if ofLogin.MatchString(key) {
			env[key] = value
		}
	}
	return env.list()
}

// CheckResumes keeps a job of Again from starting its script over the results, if the checkpoints are gone.
func (s *Script) CheckResumes() error {
	if s.Settings.Resumes == "" || s.Getenv("SLURM_RESTART_COUNT") != "" { // it may have requeued itself
		return nil
	}
	if _, err := os.Stat(s.Settings.Resumes); err != nil {
		return fmt.Errorf("cannot resume: the checkpoints were removed, or this node does not see them: %w", err)
	}
	return nil
}
