package script

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
)

// Again submits r as a job that resumes the ledger in a directory. The options of s win over those of r.
//
// Expected errors: as Run; one for options that would make another job of it.
func (s *Submission) Again(ctx context.Context, r Request, ledger string) error {
	again := system.Resumption{Given: s.splitOptions(s.Options), Job: r.Name(), Plain: r.Plain}
	again.Options, again.Script, again.Env, again.Task = s.splitOptions(r.Options), r.Text, r.Env, r.Task()
	again.Name, again.Args = filepath.Base(cmp.Or(r.Path, "script")), r.Args
	if len(s.Script) > 0 {
		return usageError(system.ErrOtherJob)
	}
	if err := s.overrule(&again); err != nil {
		return usageError(err)
	}
	if _, err := os.Stat(r.Dir); err != nil {
		return fmt.Errorf("the job needs the directory that it was submitted from: %w", err)
	}
	if again.Quiet {
		s.Stdout = io.Discard
	}
	r.Variables = slices.DeleteFunc(slices.Clone(r.Variables), func(v string) bool { return strings.HasPrefix(v, system.JobVariable+"=") })
	r.Variables, r.Resumes = append(r.Variables, system.JobVariable+"="+filepath.Base(ledger)), ledger
	s.env = slices.Concat(r.environment(os.Environ()), r.Variables, []string{"PWD=" + r.Dir})
	s.Settings, s.plain, s.Dir, again.Env = r.Settings, r.Plain, filepath.Dir(ledger), s.env
	return s.submitText(ctx, again.Submission)
}

// overrule gives a stored job its new options. Unless the scheduler knows better, a new one replaces the old one, or adds
// to a list: of two entries of a list, the submit command takes the last.
func (s *Submission) overrule(r *system.Resumption) error {
	if scheduler, ok := s.Scheduler.(system.Overruler); ok {
		return scheduler.Overrule(r)
	}
	for _, o := range r.Given {
		if !system.HasWord(s.Scheduler.Traits().Lists, o[0]) {
			r.Options = r.Options.Without(o[0])
		}
	}
	r.Options = append(r.Options, r.Given...)
	return nil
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
