package script

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/step"
	"github.com/lampause/lampause/batch/internal/step/node"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/mpi/mpilib"
)

// SignalSteps implements carry.Script. The srun of each step forwards the signal. SIGTERM also goes to MPI
// launchers: a shell runs its traps only once they have ended.
func (s *Script) SignalSteps(sig unix.Signal) {
	pids, _ := procfs.Numbered("/proc") // without /proc nothing would run
	for _, pid := range pids {
		argv, send := commandLine(pid), sig
		if len(argv) < 2 {
			continue
		}
		switch name, _, _ := strings.Cut(filepath.Base(argv[0]), "."); {
		case name == "srun", argv[0] == s.Lam && argv[1] == step.Command:
			send += step.TaskSignalBase
		case sig != unix.SIGTERM, !mpilib.IsLauncher(argv[0]):
			continue
		}
		env, _ := procfs.Environ(pid) // it may have ended, or be another user's
		if v := parseEnv(env); v[dirVariable] == s.dir && v["SLURM_STEP_ID"] == "" && !slices.Contains(argv, node.TaskFlag) && !slices.Contains(argv, node.AgentFlag) {
			_ = unix.Kill(pid, send)
		}
	}
}

// Die ends this process by a signal, so that Slurm records what it would for the script. Go's runtime would
// ignore some signals, and print its stacks for others.
func Die(sig unix.Signal) error {
	return execute([]string{"/bin/sh", "-c", `ulimit -c 0; kill -"$0" $$; exit $((128 + $0))`, strconv.Itoa(int(sig))}, os.Environ())
}

var signalOption = regexp.MustCompile(`--signal[= ]["']?([^\s"']+)`)

// Warning implements carry.Script. Source: --signal in sbatch(1).
func (s *Script) Warning() (sig unix.Signal, before time.Duration) {
	if s.PassWarning {
		return 0, 0
	}
	spec := s.Settings.Signal
	if all := signalOption.FindAllStringSubmatch(strings.Join(slurm.Directives(s.text), " "), -1); spec == "" && len(all) > 0 {
		spec = all[len(all)-1][1]
	}
	name, seconds, _ := strings.Cut(spec[strings.LastIndexByte(spec, ':')+1:], "@")
	before, err := time.ParseDuration(seconds + "s")
	if err != nil {
		before = time.Minute
	}
	if n, err := strconv.Atoi(name); err == nil {
		return unix.Signal(n), before
	}
	return unix.SignalNum("SIG" + strings.TrimPrefix(strings.ToUpper(name), "SIG")), before
}
