package script

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

var callsProtect = regexp.MustCompile(`\beval\b.*\s` + ProtectCommand + `\b`)

// commandLine returns the arguments of a process; none if it has ended.
func commandLine(pid int) []string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if len(text) == 0 {
		return nil
	}
	return strings.Split(strings.TrimSuffix(string(text), "\x00"), "\x00")
}

// Restart returns the shell command by which the calling script starts again under lam protect, with flags.
// It is empty if that has happened already.
func Restart(lam string, flags []string) (string, error) {
	shell := os.Getppid() // or its subshell, which has the same command line
	st, err := procfs.ReadStat(shell)
	if err != nil {
		return "", err
	}
	if pid, err := strconv.Atoi(os.Getenv(plainVariable)); Inside(os.Getenv) || err == nil && (pid == shell || pid == st.PPid) {
		return "", nil
	}
	argv := commandLine(shell)
	if len(argv) > 0 && strings.HasPrefix(argv[0], "-") { // a login shell, as Grid Engine starts them
		argv[0] = argv[0][1:]
	}
	script := "" // as the shell has to say it
	if s, err := Open(argv); err != nil && runsScriptItself(shell, argv, st) {
		argv, script = argv[:1], ` "$0" "$@"`
	} else if err != nil || slices.Contains(s.interpreter, "-c") {
		return "", errors.New(`not called from a script file: write eval "$(lam protect)" as the first command of a batch script`)
	}
	words := slices.Concat([]string{"exec", lam, ProtectCommand}, flags, []string{"--"}, argv)
	for i, word := range words {
		words[i] = usertext.ShellWord(word)
	}
	return strings.Join(words, " ") + script, nil
}

// runsScriptItself reports whether a shell may be the copy that another has made of itself for a script without a #!
// line. Its command line is then that of the other, and names no script.
func runsScriptItself(pid int, argv []string, st *procfs.Stat) bool {
	isOperand := func(word string) bool { return !strings.HasPrefix(word, "-") }
	return len(argv) > 0 && st.TTY == 0 && !slices.ContainsFunc(argv[1:], isOperand) && pid != st.Session
}

// harmless matches lines that only set up the shell.
var harmless = regexp.MustCompile(`^\s*((module|ml|export|set|setenv|shopt|unset|source|\.|ulimit|umask|spack|conda)\s|\w+=|cd\s+["']?[/$~])`)

// Repeated returns the first command before the script's call of lam protect that may do harm when it runs
// again, or "".
func (s *Script) Repeated() string {
	lines := slices.DeleteFunc(strings.Split(s.text, "\n"), system.IsComment)
	if at := slices.IndexFunc(lines, callsProtect.MatchString); at > 0 && !s.sealed {
		for _, line := range lines[:at] {
			if !harmless.MatchString(line) {
				return strings.TrimSpace(line)
			}
		}
	}
	return ""
}
