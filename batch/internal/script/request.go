package script

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// Request is what it takes to submit a job again.
type Request struct {
	Settings
	Text  string // not sealed
	Args  []string
	Plain bool // the script is not protected as a whole, and calls lam itself
}

// MarshalText implements encoding.TextMarshaler. Unlike JSON's strings, it keeps bytes that are no UTF-8.
func (r *Request) MarshalText() ([]byte, error) {
	v := r.values()
	v["text"], v["arg"], v["plain"] = []string{r.Text}, r.Args, []string{strconv.FormatBool(r.Plain)}
	return []byte(v.Encode()), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *Request) UnmarshalText(text []byte) error {
	v, err := url.ParseQuery(string(text))
	*r = Request{settingsOf(v), v.Get("text"), v["arg"], v.Get("plain") == "true"}
	return err
}

var errTooLargeToKeep = errors.New("the batch script is too large to be kept")

// RequestOf returns the request of the job whose batch script is process pid, or an ancestor of it. showJob
// returns the output of "scontrol show job", which has the options of a job that lam has not submitted.
func RequestOf(pid int, showJob func() (string, error)) (*Request, error) {
	for _, pid := range slices.Backward(host.Lineage(pid)) {
		argv := commandLine(pid)
		if !slices.ContainsFunc(argv, func(word string) bool { return filepath.Base(word) == spoolName }) {
			continue
		}
		s, err := Open(argv)
		if err != nil {
			return nil, err
		}
		if !s.whole {
			return nil, errTooLargeToKeep
		}
		env, err := procfs.Environ(pid)
		if err != nil {
			return nil, err
		}
		r := &Request{Settings: s.Settings, Text: s.text, Args: s.args, Plain: true}
		if r.Env = append(r.Env, env...); r.Dir == "" {
			var record string
			record, err = showJob()
			r.adopt(record)
		}
		return r, err
	}
	return nil, errors.New("found no batch script among the job's processes")
}

// InstalledRequest returns as much of a request as Install has stored in dir, for the program p.
//
// Expected errors: those of reading.
func InstalledRequest(dir string, p job.Program) (*Request, error) {
	text, err1 := statefile.Read(filepath.Join(dir, spoolName), largestScript)
	paths, err2 := statefile.Read(filepath.Join(dir, pathsName), statefile.Small)
	env, err3 := plainEnv(dir)
	if err := cmp.Or(err1, err2, err3); err != nil {
		return nil, err
	}
	r := &Request{Text: string(text), Settings: Settings{Env: env.list(), Options: []string{"--chdir=" + p.Dir}}}
	_, r.Path, _ = strings.Cut(string(paths), "\x00")
	at := slices.IndexFunc(p.Argv, func(word string) bool { return word == r.Path || filepath.Base(word) == spoolName })
	if at < 0 {
		return nil, fmt.Errorf("%s is not the script of a job of Slurm: %w", dir, fs.ErrNotExist)
	}
	r.Args = p.Argv[at+1:]
	r.adopt("")
	return r, nil
}

// adopt sets the options that the job's variables and Slurm's record of it show.
func (r *Request) adopt(record string) {
	env := parseEnv(r.Env)
	field := func(pattern string) string {
		if m := regexp.MustCompile(`(?m)^ *` + pattern).FindStringSubmatch(record); m != nil && m[1] != "(null)" {
			return m[1]
		}
		return ""
	}
	values := variables{
		"time": field(`RunTime=\S+ TimeLimit=(\S+)`), "constraint": field(`Features=(\S+)`), "licenses": field(`OverSubscribe=.* Licenses=(\S+)`),
		"chdir": field(`WorkDir=(.*)`), "input": field(`StdIn=(.*)`), "output": field(`StdOut=(.*)`), "error": field(`StdErr=(.*)`),
		"partition": env["SLURM_JOB_PARTITION"], "account": env["SLURM_JOB_ACCOUNT"], "qos": env["SLURM_JOB_QOS"],
		"reservation": env["SLURM_JOB_RESERVATION"], "nodes": env["SLURM_JOB_NUM_NODES"], "ntasks": env["SLURM_NTASKS"],
		"ntasks-per-node": env["SLURM_NTASKS_PER_NODE"], "cpus-per-task": env["SLURM_CPUS_PER_TASK"],
		"job-name": field(`JobId=.*? JobName=(.*)`), "mem": env["SLURM_MEM_PER_NODE"], "mem-per-cpu": env["SLURM_MEM_PER_CPU"],
	}
	if values["error"] == values["output"] {
		delete(values, "error")
	}
	if values["mem"] != "" {
		delete(values, "mem-per-cpu")
	}
	maps.DeleteFunc(values, func(_, value string) bool { return value == "" })
	for _, o := range values.list() {
		r.Options = append(r.Options, "--"+o)
	}
	switch sharing := field(`OverSubscribe=\S+ Exclusive=(\S+)`); { // since Slurm 26.05, OverSubscribe=NO says nothing of it
	case sharing == "NODE", sharing == "" && field(`OverSubscribe=(\S+)`) == "NO":
		r.Options = append(r.Options, "--exclusive")
	case sharing != "" && sharing != "NO":
		r.Options = append(r.Options, "--exclusive="+strings.ToLower(sharing))
	}
	if env["SLURM_OVERCOMMIT"] != "" {
		r.Options = append(r.Options, "--overcommit")
	}
	r.Dir = env["SLURM_SUBMIT_DIR"]
	r.Source, r.Digest = strings.TrimSuffix(field(`Command=(/.*)`), " "+strings.Join(r.Args, " ")), digest(r.Text)
}

// Edited returns the path of the script if that file differs from what was submitted; else "".
func (r *Request) Edited() string {
	path := cmp.Or(r.Path, r.Source)
	now, err := statefile.Read(path, largestScript)
	if err != nil || digest(string(now)) == cmp.Or(r.Digest, digest(r.Text)) {
		return ""
	}
	return path
}

func digest(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

// Task returns the job's index in its array; "" for none.
func (r *Request) Task() string { return cmp.Or(r.Index, parseEnv(r.Env)["SLURM_ARRAY_TASK_ID"]) }

// Name returns the job's name. With --export=NONE no variable has it.
func (r *Request) Name() string {
	if r.Kind() != system.KindSlurm { // the job records its name when it runs
		return filepath.Base(cmp.Or(r.Path, "script"))
	}
	env := parseEnv(r.Env)
	return cmp.Or(env["SLURM_JOB_NAME"], slurm.LastValue(append(slurm.Directives(r.Text), r.Options...), "--job-name", "-J"), env["SBATCH_JOB_NAME"], filepath.Base(cmp.Or(r.Submitted, r.Path, "sbatch")))
}

// RequestIn is RequestOf under a scheduler.
func RequestIn(ctx context.Context, run system.Run, pid int) (*Request, error) {
	argv := []string{run.ScriptPath()}
	if argv[0] == "" {
		return nil, errors.New("the job is a command, and has no script")
	}
	for _, pid := range host.Lineage(pid) {
		if line := commandLine(pid); slices.Contains(line, argv[0]) {
			argv = line[slices.Index(line, argv[0]):]
		}
	}
	s, err := Open(argv)
	if err != nil {
		return nil, err
	}
	if !s.whole {
		return nil, errTooLargeToKeep
	}
	var given system.Options
	if s.sealed {
		given, _ = system.SplitOptions(s.Settings.Options, run.Scheduler().CountValues)
		given = append(system.Options{}, given...)
	}
	sub, err := run.Resubmission(ctx, given)
	if err != nil {
		return nil, err
	}
	wd, _ := syscall.Getwd() // Again reports a directory that is gone
	r := &Request{Settings: s.Settings, Text: s.text, Args: s.args, Plain: true}
	r.System, r.Options, r.Env, r.Index, r.Dir = run.Scheduler().Traits().Kind, sub.Options.Words(), sub.Env, sub.Task, cmp.Or(r.Dir, run.Home(), wd)
	return r, nil
}
