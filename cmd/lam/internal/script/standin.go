package script

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/lampause/lampause/cmd/lam/internal/step"
	"github.com/lampause/lampause/internal/host/statefile"
	"github.com/lampause/lampause/internal/mask"
)

// StandIn runs in the place of the Slurm command argv[0]. srun and sbcast become lam's own. The others are
// the originals, with the environment of an unprotected script, as new jobs inherit it.
//
// Expected errors: *exec.ExitError, of scontrol.
func StandIn(ctx context.Context, lam string, argv []string) error {
	path, err := filepath.Abs(argv[0])
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	if err != nil {
		return err
	}
	name := filepath.Base(path)
	for _, own := range step.Names() {
		if strings.HasPrefix(name, own) {
			announceStep(os.Getenv(dirVariable))
			return fmt.Errorf("run %s: %w", lam, syscall.Exec(lam, append([]string{own}, argv[1:]...), os.Environ()))
		}
	}
	dir := os.Getenv(dirVariable)
	if dir == "" {
		text, err := statefile.Read(path, statefile.Small)
		if err != nil {
			return err
		}
		_, dir, _ = strings.Cut(string(text), "\n")
	}
	dir = mask.Reach(dir)
	plain, err := plainEnv(dir)
	if err != nil {
		return err
	}
	env := parseEnv(os.Environ())
	env.revert(plain)
	cmd := exec.CommandContext(context.WithoutCancel(ctx), originalOf(dir, path), argv[1:]...)
	cmd.Args[0], cmd.Env, cmd.Stdin, cmd.Stderr = name, env.list(), os.Stdin, os.Stderr
	switch words := operands(argv[1:]); {
	case !strings.HasPrefix(name, "scontrol") || len(words) < 2:
	case strings.HasPrefix(words[0], "requeue") && slices.ContainsFunc(words[1:], plain.isOwnJob):
		return requeue(cmd, dir)
	case words[0] == "show" && strings.HasPrefix(words[1], "job"):
		return showJob(cmd, dir)
	}
	return fmt.Errorf("run %s: %w", cmd.Path, syscall.Exec(cmd.Path, cmd.Args, cmd.Env))
}

// operands returns the words of scontrol's command in lower case, with lists split.
func operands(args []string) (words []string) {
	for _, arg := range args {
		if !strings.HasPrefix(arg, "-") {
			words = append(words, strings.FieldsFunc(strings.ToLower(arg), func(r rune) bool { return r == ',' || r == '=' })...)
		}
	}
	return words
}

func (v variables) isOwnJob(id string) bool {
	return id == v["SLURM_JOB_ID"] || id == v["SLURM_ARRAY_JOB_ID"] || id == v["SLURM_ARRAY_JOB_ID"]+"_"+v["SLURM_ARRAY_TASK_ID"]
}

// requeue runs the scontrol by which a script requeues its own job. Such a script expects to start from its
// first line. That is recorded first, as Slurm may end the run before scontrol returns.
func requeue(cmd *exec.Cmd, dir string) error {
	marker := filepath.Join(dir, requeuedName)
	_, absent := os.Stat(marker)
	if err := store(marker, ""); err != nil {
		return err
	}
	cmd.Stdout = os.Stdout
	err := cmd.Run()
	if killed := cmd.ProcessState != nil && !cmd.ProcessState.Exited(); err != nil && !killed && absent != nil {
		return errors.Join(err, os.Remove(marker))
	}
	return err
}

// showJob runs "scontrol show job" with the path of the user's script as the job's Command. Scripts find
// their own directory that way.
func showJob(cmd *exec.Cmd, dir string) error {
	paths, err := os.ReadFile(filepath.Join(dir, pathsName))
	if err != nil {
		return err
	}
	out, err := cmd.Output()
	text := string(out)
	if submitted, path, _ := strings.Cut(string(paths), "\x00"); submitted != "" {
		text = strings.ReplaceAll(text, submitted, cmp.Or(path, "(null)"))
	}
	_, werr := io.WriteString(os.Stdout, text)
	return cmp.Or(err, werr)
}
