package proctool

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/cmdline/fileflags"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/meter"
)

func newRestart() *cobra.Command {
	var detach bool
	var o restartOptions
	cmd := &cobra.Command{
		Use:   "restart DIR[@EPOCH]",
		Short: "Rebuild processes that are gone, from their image",
		Long: `Rebuild the processes of an image with their old pids, in private pid
namespaces, and let them go on. lam stays as their parent: it forwards signals
and ends with the program's exit code. Standard input, output and error are
lam's own unless they were files, or pipes that the program made itself.

Privileges that the program dropped stay dropped. Files are reopened by their old paths,
without following new symbolic links. If they are copies, as on another machine, a
rollback is refused until the next checkpoint.`,
		Args: oneArg("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := filesWord(o.Files); err != nil {
				return err
			}
			if detach {
				return detached(cmd, args[0], &o)
			}
			reported := false
			ctx := o.showProgress(context.WithoutCancel(cmd.Context()), cmd)
			err := solo.RunAgain(ctx, args[0], &o.RestartOptions, func(r *Restart) error {
				reported = true
				if o.reportFD > 0 {
					return reportTo(o.report, r)
				}
				if !wantsJSON(cmd) {
					return warn(cmd, r.Notes)
				}
				return cmdline.PrintJSON(cmd.ErrOrStderr(), r)
			})
			if o.Built(); !reported {
				err = fileflags.Explain(err, "To start afresh instead, use lam proc run.")
			}
			if err != nil && !reported && o.reportFD > 0 {
				return errors.Join(tell(o.report, err), &apierror.Exit{Code: apierror.ExitCode(err)})
			}
			return err
		},
	}
	f := cmd.Flags()
	f.BoolVar(&detach, "detach", false, "return when the processes run; they go on without a terminal")
	f.StringVar(&o.Files, "files", "undo", filesHelp)
	fileflags.Scope(f, &o.Scope)
	fileflags.Choice(f, &o.OnConflict)
	f.StringVar(&o.PIDFile, "pid-file", "", "file to write the program's pid to")
	f.StringArrayVar(&o.Extra, "extra-file", nil, "what replaces a descriptor that came from outside: `FD=PATH`, or FD=&N for lam's own (repeatable)")
	f.IntVar(&o.reportFD, "report-fd", 0, "descriptor to write the report to, as JSON")
	_ = f.MarkHidden("report-fd") //nolint:errcheck // the flag exists
	f.BoolVar(&o.forward, "report-progress", false, "send progress ahead of that report")
	_ = f.MarkHidden("report-progress") //nolint:errcheck // likewise
	return cmd
}

// restartOptions are the flags of restart.
type restartOptions struct {
	solo.RestartOptions
	reportFD int      // of the command that runs us detached
	report   *os.File // that descriptor
	forward  bool     // that command shows our progress
}

// showProgress shows the progress of the work of the returned context until o.Built is called. A detached
// restart leaves that to the command that runs it.
func (o *restartOptions) showProgress(ctx context.Context, cmd *cobra.Command) context.Context {
	if o.reportFD > 0 {
		o.report = os.NewFile(uintptr(o.reportFD), "report")
	}
	if o.forward {
		ctx, o.Built = meter.Forward(ctx, o.report)
	} else {
		ctx, o.Built = status(cmd).ShowOwn(ctx, "restart")
	}
	return ctx
}

// reportTo prints the report for the command that runs us and closes its pipe.
func reportTo(f *os.File, r *Restart) error {
	return errors.Join(cmdline.PrintJSON(f, r), f.Close())
}

// tell hands an error to the command that runs us, instead of a report.
func tell(f *os.File, err error) error {
	_, werr := fmt.Fprintln(f, err)
	return errors.Join(werr, f.Close())
}

// detached runs `restart` as a daemon of its own session and waits for its
// report.
func detached(cmd *cobra.Command, arg string, o *restartOptions) error {
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close() //nolint:errcheck // read only
	const reportFD = 3
	args := []string{"proc", "restart", "--files", o.Files, "--pid-file", o.PIDFile, "--report-fd", strconv.Itoa(reportFD)}
	args = slices.Concat(args, fileflags.ScopeArgs(o.Scope), fileflags.ChoiceArgs(o.OnConflict))
	line := status(cmd)
	if line != nil {
		args = append(args, "--report-progress")
	}
	for _, e := range o.Extra {
		if strings.Contains(e, "=&") {
			return errors.Join(cmdline.Usage("--extra-file %s: a detached restart has no descriptors of its caller; name a path", e), w.Close())
		}
		args = append(args, "--extra-file", e)
	}
	c := exec.CommandContext(context.WithoutCancel(cmd.Context()), exe, append(args, arg)...)
	if keepsOutput(os.Stdout, wantsJSON(cmd)) {
		c.Stdout = os.Stdout
	}
	if keepsOutput(os.Stderr, wantsJSON(cmd)) {
		c.Stderr = os.Stderr
	}
	c.ExtraFiles = []*os.File{w}
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	err = c.Start()
	if err = errors.Join(err, w.Close()); err != nil {
		return fmt.Errorf("restart: %w", err)
	}
	ctx, hide := line.ShowOwn(cmd.Context(), "restart")
	text, got, err := firstDocument(meter.Skim(ctx, r))
	if hide(); err != nil {
		return endedEarly(c, text, err)
	}
	if err := c.Process.Release(); err != nil {
		return fmt.Errorf("restart: %w", err)
	}
	return report(cmd, got, strconv.Itoa(got.PID))
}

// endedEarly returns the error of a detached restart that exited without a report; such a process sends its
// own error as text instead.
func endedEarly(c *exec.Cmd, text string, err error) error {
	waitErr := c.Wait()
	var exit *exec.ExitError
	if errors.As(waitErr, &exit) && exit.ExitCode() > 0 {
		return &apierror.Exit{Code: exit.ExitCode(), Err: errors.New(strings.TrimSpace(text))}
	}
	return fmt.Errorf("restart: %w", err)
}

// keepsOutput reports whether a detached program goes on writing to f, which
// is our standard output or error: not to a terminal, and not to a pipe whose
// reader wants a report and then its end.
func keepsOutput(f *os.File, report bool) bool {
	if st, err := f.Stat(); err != nil || report && !st.Mode().IsRegular() {
		return false
	}
	return !term.IsTerminal(int(f.Fd()))
}
