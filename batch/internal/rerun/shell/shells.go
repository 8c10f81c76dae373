package shell

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Shells returns the callers that may be ended to stop the script, outermost first: the shells around the command,
// and simple wrappers between them. Any other program, such as a workflow tool, has work of its own and gets the exit
// status. So it is left out, with all that is above it.
func (s Script) Shells() []int {
	for i, pid := range slices.Backward(s.Callers) {
		if !isShell(pid) && !belongsToScript(pid) {
			return s.Callers[i+1:]
		}
	}
	return s.Callers
}

// program returns the name of a process's executable; "" if the process has ended.
func program(pid int) string {
	path, _ := os.Readlink(procfs.Path(pid, "exe"))
	return strings.TrimSuffix(path[strings.LastIndexByte(path, '/')+1:], " (deleted)")
}

// arguments returns the command line of a process without its first word.
func arguments(pid int) []string {
	line, _ := procfs.Read(pid, "cmdline") // it may have ended
	return strings.Split(string(line), "\x00")[1:]
}

func isShell(pid int) bool {
	name := strings.TrimRight(program(pid), "0123456789.-") // as in ksh93 and zsh-5.9
	return slices.Contains([]string{"sh", "ash", "dash", "bash", "ksh", "mksh", "zsh", "csh", "bsd-csh", "tcsh", "fish", "busybox"}, name)
}

// belongsToScript reports whether a process only runs a command for the script, or is Slurm's batch script in
// another language.
func belongsToScript(pid int) bool {
	args := arguments(pid)
	file := slices.IndexFunc(args, func(arg string) bool { return !strings.HasPrefix(arg, "-") })
	return slices.Contains([]string{"time", "timeout", "flock", "xargs", "find", "lam"}, program(pid)) ||
		file >= 0 && slices.Contains([]string{"parallel", "slurm_script"}, filepath.Base(args[file]))
}

// interactive reports whether a process is a shell without a script that reads from a terminal, or has the option -i
// as under srun without --pty.
func interactive(pid int) bool {
	input, _ := os.Readlink(procfs.FDPath(pid, 0)) // it may have ended
	found := strings.HasPrefix(input, "/dev/pts/") || strings.HasPrefix(input, "/dev/tty")
	for _, arg := range arguments(pid) {
		if arg != "" && arg[0] != '-' {
			return false
		}
		found = found || !strings.HasPrefix(arg, "--") && strings.Contains(arg, "i")
	}
	return found && isShell(pid)
}
