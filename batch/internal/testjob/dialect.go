package testjob

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/known"
	"github.com/lampause/lampause/cli/selftest"
)

// dialect is how a test job is submitted to one batch system.
type dialect struct {
	directive  string // the name, a limit of ten minutes and the user's variables; the user's options override it
	output     string // options that follow the user's
	unsuitable string // options with which there is no single job that runs in its directory while lam doctor watches
	launcher   string // the command that starts tasks, if lam has its own
	attached   bool   // a short option is one letter, and may have its value attached
	input      bool   // the script is the standard input of the submit command
}

// dialectOf returns the dialect of a scheduler.
func dialectOf(scheduler system.Scheduler) dialect {
	const files = "-o " + selftest.OutputFile + " -e " + selftest.ErrorFile
	return map[system.Kind]dialect{
		system.KindSlurm:      {directive: "#SBATCH --job-name=lam-doctor --time=10", output: files, unsuitable: "-a --array -D --chdir -W --wait -Q --quiet --test-only --wrap", launcher: "srun", attached: true},
		system.KindGridEngine: {directive: "#$ -N lam-doctor -l h_rt=600 -V -S /bin/sh", output: "-cwd " + files, unsuitable: "-t -wd -b -sync -verify"},
		system.KindPBS:        {directive: "#PBS -N lam-doctor -l walltime=00:10:00 -V", output: files, unsuitable: "-J -t -I -z"},
		system.KindLSF:        {directive: "#BSUB -J lam-doctor -W 10", output: files, unsuitable: "-K -I -Is -Ip -cwd -oo -eo", input: true},
	}[scheduler.Traits().Kind]
}

// FindScheduler returns the batch system whose submit command comes first in PATH. Within a directory Slurm comes
// first, as it has wrappers with the names of the others.
//
// Expected errors: one for users, if there is none.
func FindScheduler(getenv func(string) string) (system.Scheduler, error) {
	for _, dir := range filepath.SplitList(getenv("PATH")) {
		for _, name := range []string{"sbatch", "qsub", "bsub"} {
			if system.LocateIn(name, dir) != name {
				return known.BySubmit(name, getenv), nil
			}
		}
	}
	return nil, errors.New("there is no sbatch, qsub or bsub in PATH: run this on a login node. Without a batch system, lam doctor -H HOST,... tests your hosts")
}

// CheckOptions refuses a command line that is not made for a test job.
//
// Expected errors: one for users.
func CheckOptions(scheduler system.Scheduler, c script.Command) error {
	if len(c.Script) > 0 {
		return fmt.Errorf("lam doctor submits a script of its own: give only options of %s after --submit", scheduler.Traits().Submit)
	}
	if at := slices.Index(c.Options, "-o"); at >= 0 && slices.Contains(c.Options[at:min(at+2, len(c.Options))], "json") {
		return errors.New("-o json is an option of lam doctor: give it before --submit")
	}
	if slices.ContainsFunc(c.Options, func(word string) bool { return strings.HasPrefix(word, "--wait=") }) { // sbatch's takes no value
		return errors.New("--wait is an option of lam doctor: give it before --submit")
	}
	options, _ := system.SplitOptions(c.Options, scheduler.CountValues)
	for _, o := range options {
		name, _, _ := strings.Cut(o[0], "=")
		if dialectOf(scheduler).attached && !strings.HasPrefix(name, "--") {
			name = name[:min(2, len(name))]
		}
		if slices.Contains(strings.Fields(dialectOf(scheduler).unsuitable), name) {
			return fmt.Errorf("the test jobs cannot be submitted with %s: leave it out", name)
		}
	}
	return nil
}
