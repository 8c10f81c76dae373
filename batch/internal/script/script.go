package script

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
)

// Script is the batch script of a running job.
type Script struct {
	Settings    Settings
	Lam         string              // path of lam
	Getenv      func(string) string // finds Slurm's commands
	Run         system.Run          // nil unless the job is of a system.Detector
	PassWarning bool                // the script gets the signal before its time limit

	interpreter []string // empty: as its first line says
	path        string
	args        []string
	text        string
	whole       bool // else text is only the beginning
	sealed      bool
	dir         string // of Install
}

// Open reads the script of a command line [INTERPRETER [OPTION]...] SCRIPT [ARG]...
func Open(argv []string) (*Script, error) {
	at := slices.IndexFunc(argv, func(word string) bool { return filepath.Base(word) == spoolName })
	if at < 0 {
		at = slices.IndexFunc(argv, IsText)
	}
	if at < 0 {
		return nil, fmt.Errorf("found no script in the command %q", strings.Join(argv, " "))
	}
	text, whole, err := readHead(argv[at])
	if err != nil {
		return nil, err
	}
	s := &Script{interpreter: argv[:at], path: argv[at], args: argv[at+1:], text: text, whole: whole}
	if whole {
		s.text, s.Settings, s.sealed = unseal(text)
	}
	if len(s.args) == 0 {
		s.args = s.Settings.Arguments
	}
	return s, s.checkHead()
}

// IsText reports whether path is a regular file that can be read, and no binary program.
func IsText(path string) bool {
	if st, err := os.Stat(path); err != nil || !st.Mode().IsRegular() {
		return false
	}
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	head, err := io.ReadAll(io.LimitReader(f, 4))
	return err == nil && string(head) != "\x7fELF"
}

// Argv returns the command line as the user knows it.
func (s *Script) Argv() []string {
	if s.Settings.Path != "" {
		return s.command(s.Settings.Path)
	}
	return s.command(s.path)
}

var protectLine = regexp.MustCompile(`^#!.*\s` + ProtectCommand + `(\s|$)`)

// command returns the command line that runs the script at path. It reads the #! line as the kernel does.
func (s *Script) command(path string) []string {
	interpreter := s.interpreter
	if len(interpreter) == 0 && s.sealed && s.Run != nil {
		interpreter = s.Run.Interpreter(s.text, s.Settings.Shell)
	}
	first, _, _ := strings.Cut(s.text, "\n")
	line, named := strings.CutPrefix(first, "#!")
	line = strings.Trim(line, " \t")
	switch gap := strings.IndexAny(line, " \t"); {
	case len(interpreter) > 0:
	case !named || !s.sealed && protectLine.MatchString(first):
		interpreter = []string{"/bin/bash"}
	case gap < 0:
		interpreter = []string{line}
	default:
		interpreter = []string{line[:gap], strings.TrimLeft(line[gap:], " \t")}
	}
	return slices.Concat(interpreter, []string{path}, s.args)
}

// Exec replaces this process by the script, and adds no protection.
func (s *Script) Exec() error {
	path := s.path
	if s.sealed { // some interpreters obey the first line
		fd, err := unix.MemfdCreate(spoolName, 0)
		path = "/proc/self/fd/" + strconv.Itoa(fd)
		if err = errors.Join(err, os.WriteFile(path, []byte(s.text), 0o700)); err != nil {
			return err
		}
	}
	return execute(s.command(path), append(os.Environ(), plainVariable+"="+strconv.Itoa(os.Getpid())))
}

// CountsTasks reports whether an #SBATCH line has --ntasks.
func (s *Script) CountsTasks() bool { return slurm.CountsTasks(slurm.Directives(s.text)) }

// IsJob implements carry.Script.
func (s *Script) IsJob() bool {
	spool := filepath.Base(filepath.Dir(s.path))
	return s.Run != nil && s.path == s.Run.ScriptPath() ||
		s.Getenv("SLURM_JOB_ID") != "" && filepath.Base(s.path) == spoolName ||
		s.Getenv("PBS_JOBID") != "" && spool == "jobs" && filepath.Ext(s.path) == ".SC" || // also without a Run, as with a terminal
		s.Getenv("JOB_SCRIPT") == s.path && spool == "job_scripts" // Grid Engine
}
