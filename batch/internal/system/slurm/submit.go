package slurm

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
)

// CountValues implements system.Scheduler.
func (*Scheduler) CountValues(args []string) int {
	if rest := strings.TrimLeft(args[0][1:], bareShort); len(rest) == 1 && rest != "k" {
		return 1
	}
	return 0
}

// TakesValue implements system.LongOptions. Plugins add options, which the help lists. It is read only if the next word
// could be something else.
func (*Scheduler) TakesValue(name, next string, help func() []byte) bool {
	switch {
	case name == "wrap": // the help shows its value as optional, but it is not
		return true
	case isBare(name):
		return false
	case next != "" && !strings.HasPrefix(next, "-") && findScript(next) == "":
		return true
	}
	bare, _ := regexp.Match(`(?m)^ {1,8}--`+regexp.QuoteMeta(name)+`(\[=|  |$)`, help())
	return !bare
}

// findValue returns the value of the last option with a long name.
func findValue(words []string, name string) (value string, found bool) {
	for _, o := range split(words) {
		if o.is([]string{name}) {
			_, value, _ = strings.Cut(o.words[0], "=")
			found = true
		}
	}
	return value, found
}

// FindScript implements system.Scheduler. sbatch is left to refuse a script beside --wrap.
func (*Scheduler) FindScript(options system.Options, operands []string) (system.Source, error) {
	if len(operands) > 0 && operands[0] == "--" {
		operands = operands[1:]
	}
	command, wraps := findValue(options.Words(), "wrap")
	switch {
	case len(operands) > 0 && operands[0] == ":":
		return system.Source{}, errHeterogeneous
	case len(operands) > 0:
		return system.Source{Path: cmp.Or(findScript(operands[0]), operands[0], "."), Args: operands[1:]}, nil // an empty name is no file either
	case wraps: // the command is in line 4, as in sbatch's own script
		return system.Source{Command: "#!/bin/sh\n\n\n" + command, Name: "wrap"}, nil
	}
	return system.Source{}, nil
}

// findScript looks for a script where sbatch does, and returns "" if there is none.
func findScript(name string) string {
	paths := []string{name}
	if !filepath.IsAbs(name) && !strings.HasPrefix(name, ".") {
		for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	for _, path := range paths {
		if st, err := os.Stat(path); err == nil && !st.IsDir() {
			return path
		}
	}
	return ""
}

var hetJob = regexp.MustCompile(`(?m)^#SBATCH\s+(het|pack)job`)

// Submit implements system.Scheduler. It asks for --requeue, as some sites let nobody set that later.
func (*Scheduler) Submit(s system.Submission, start string) system.SubmitCall {
	words, directives := s.Options.Words(), Directives(s.Script)
	if s.Command != "" {
		words = without(words, "wrap")
	}
	if s.Spares && !slices.Contains(words, "--no-kill") {
		words = append([]string{"--no-kill"}, words...)
	}
	signal, _ := findValue(words, "signal")
	presetSignal, _ := lookUp(s.Env, "SBATCH_SIGNAL")
	call := system.SubmitCall{
		Options: system.Options{words}, Recorded: system.Options{words}, Operands: s.Args,
		Optional: "--requeue", WithoutOptional: "this site refuses --requeue, so the job is submitted without it; at its time limit it continues as a new job",
		Signal: cmp.Or(signal, presetSignal), Dir: LastValue(slices.Concat(directives, words), "--chdir", "-D"),
		Unsealed: !strings.HasPrefix(s.Script, "#!") || strings.Contains(s.Script, "\r\n") || strings.Contains(s.Script, "\x00"),
	}
	if CountsTasks(words) {
		call.Variables = []string{CountedVariable + "=1"}
	}
	if start == "" || call.Unsealed {
		return call
	}
	if hetJob.MatchString(s.Script) {
		call.Err = errHeterogeneous
	}
	presetMemory, _ := lookUp(s.Env, "SBATCH_MEM_PER_NODE")
	call.Memory = requestedMemory(slices.Concat(directives, []string{"--mem=" + presetMemory}, words))
	if _, preset := lookUp(s.Env, "SBATCH_NO_REQUEUE"); has(words, "no-requeue") || !has(words, "requeue") && (preset || has(directives, "no-requeue")) {
		call.Warnings = []string{"--no-requeue is overridden: the job is requeued to continue from its checkpoint; --lam-max-runs=1 allows one run only"}
	}
	return call
}

// lookUp returns the last value of a variable in an environment.
func lookUp(env []string, name string) (value string, found bool) {
	for _, entry := range slices.Backward(env) {
		if value, found = strings.CutPrefix(entry, name+"="); found {
			return value, true
		}
	}
	return "", false
}

// Overrule implements system.Overruler. It drops the options that held for one submission only.
func (*Scheduler) Overrule(r *system.Resumption) error {
	old, given := r.Options.Words(), r.Given.Words()
	if has(given, "array", "wrap") {
		return system.ErrOtherJob
	}
	r.Quiet, given = has(given, "quiet"), without(given, "quiet") // Accepted needs the line
	drop := func(names ...string) { old, r.Script = without(old, names...), withoutDirectives(r.Script, names...) }
	drop("array", "begin", "deadline", "dependency", "export-file", "hold", "no-requeue", "parsable", "quiet", "wait")
	own := []string{"--job-name=" + r.Job}
	if r.Task != "" {
		own = append(own, "--array="+r.Task)
	}
	if r.Plain { // only variables reach its calls of lam
		own = append(own, "--export=ALL")
	}
	if has(slices.Concat(Directives(r.Script), old), "clusters") { // it may have named several
		cluster, _ := lookUp(r.Env, "SLURM_CLUSTER_NAME")
		own = append(own, "--clusters="+cluster)
	}
	for _, rivals := range [][]string{{"mem", "mem-per-cpu", "mem-per-gpu"}, {"exclusive", "oversubscribe"}, {"core-spec", "thread-spec"}} {
		if has(given, rivals...) {
			drop(rivals...)
		} else if has(old, rivals...) {
			r.Script = withoutDirectives(r.Script, rivals...)
		}
	}
	old = slices.DeleteFunc(old, func(word string) bool { return slices.Contains(own, word) }) // from the last time
	r.Options = system.Options{old, own, given}
	return nil
}
