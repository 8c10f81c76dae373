package script

import (
	"fmt"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/lampause/lampause/batch/internal/step"
	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/mpi/rankenv"
)

// A srun that no stand-in covers would start tasks outside of the checkpoint. Only srun reads this variable.
// It expects a number, so it prints the text and fails.
const (
	guardVariable = "SLURM_THREADS"
	guardText     = "lam cannot protect this srun: put its directory into PATH before you submit the job"
)

// variables is an environment by name.
type variables map[string]string

func parseEnv(env []string) variables {
	v := variables{}
	for _, entry := range env {
		if key, value, ok := strings.Cut(entry, "="); ok {
			v[key] = value
		}
	}
	return v
}

func (v variables) list() (env []string) {
	for _, key := range slices.Sorted(maps.Keys(v)) {
		env = append(env, key+"="+v[key])
	}
	return env
}

// changesFrom encodes the variables that were added or changed since plain, and the names of removed ones.
func (v variables) changesFrom(plain variables) string {
	changes := url.Values{}
	for key := range plain {
		if _, ok := v[key]; !ok {
			changes.Set(key, "")
		}
	}
	for key, value := range v {
		if old, ok := plain[key]; !ok || old != value {
			changes.Set(key, value)
		}
	}
	return changes.Encode()
}

// revert undoes lampause's changes to plain, except where the script has set a value of its own.
func (v variables) revert(plain variables) {
	rankenv.Restore(v)
	changes, _ := url.ParseQuery(v[changeVariable]) // what can be read still counts
	for key := range changes {
		old, existed := plain[key]
		switch ours := changes.Get(key); {
		case strings.HasSuffix(key, "NODELIST"): // "scontrol show hostnames" must leave the spares out
		case v[key] == ours && existed:
			v[key] = old
		case v[key] == ours:
			delete(v, key)
		case key == "PATH":
			v[key] = strings.Join(slices.DeleteFunc(filepath.SplitList(v[key]), func(dir string) bool {
				return slices.Contains(filepath.SplitList(ours), dir) && !slices.Contains(filepath.SplitList(old), dir)
			}), ":")
		}
	}
	for _, key := range []string{insideVariable, dirVariable, changeVariable, plainVariable} {
		delete(v, key)
	}
	if v["LAM_BATCH_JOB"] == plain["LAM_BATCH_JOB"] { // it names the checkpoints of this job
		delete(v, "LAM_BATCH_JOB")
	}
}

// plainEnv returns the environment that the script would have started with without lampause.
func plainEnv(dir string) (variables, error) {
	text, err := os.ReadFile(filepath.Join(mask.Reach(dir), environmentName))
	return parseEnv(strings.Split(string(text), "\x00")), err
}

// Disinherit cleans the environment of a job that a protected script has submitted past the stand-ins, as
// through a library. The job would otherwise count as protected already.
func Disinherit() error {
	if err := os.Unsetenv(triedVariable); err != nil {
		return err
	}
	v := parseEnv(os.Environ())
	if v[dirVariable] == "" {
		return nil
	}
	plain, err := plainEnv(v[dirVariable])
	if err != nil { // that job is over
		plain = variables{"PATH": v["PATH"]}
	} else if !slices.ContainsFunc([]string{"SLURM_JOB_ID", "PBS_JOBID", "JOB_ID", "LSB_JOBID"}, func(id string) bool { return plain[id] != "" && plain[id] != v[id] }) {
		return nil
	}
	v.revert(plain)
	os.Clearenv()
	for key, value := range v {
		if err := os.Setenv(key, value); err != nil {
			return fmt.Errorf("variable %q: %w", key, err)
		}
	}
	return nil
}

// StepVariables implements carry.Script.
func (*Script) StepVariables(temp string) []string {
	return []string{step.DirVariable + "=" + temp, insideVariable + "=1"}
}

// Start replaces the first protected process by the script. Only here is it known what the engine has changed
// in the environment.
func Start(dir string, argv []string) error {
	plain, err := plainEnv(dir)
	if err != nil {
		return err
	}
	v := parseEnv(os.Environ())
	if v["SLURM_JOB_ID"] != "" {
		v["SLURM_TASK_PID"], v[guardVariable] = strconv.Itoa(os.Getpid()), guardText
	}
	if temp := v["TMPDIR"]; temp != "" && temp == v[step.DirVariable] { // scripts copy and remove all of $TMPDIR
		v["TMPDIR"] = filepath.Join(temp, rankenv.TempName)
		if err := os.MkdirAll(v["TMPDIR"], 0o700); err != nil {
			return err
		}
	}
	for name, value := range v {
		if filepath.Dir(value) == dir { // a file of system.View
			v[name] = mask.Reach(value)
		}
	}
	v.useLauncherShell(mask.Reach(dir))
	v[changeVariable] = v.changesFrom(plain)
	v[insideVariable], v[dirVariable] = "1", dir
	if job := otherJob(os.Getenv); job != "" {
		v[jobVariable] = job
	}
	if i := slices.Index(argv, filepath.Join(dir, spoolName)); i >= 0 {
		argv[i] = mask.Reach(argv[i])
	}
	return execute(argv, v.list())
}

// Execute replaces this process by a command.
func Execute(argv []string) error { return execute(argv, os.Environ()) }

func execute(argv, env []string) (err error) {
	path := argv[0]
	if !strings.Contains(path, "/") {
		if path, err = exec.LookPath(path); err != nil {
			return err
		}
	}
	return fmt.Errorf("run %s: %w", path, syscall.Exec(path, argv, env))
}
