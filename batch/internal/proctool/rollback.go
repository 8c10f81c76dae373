package proctool

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/cmdline/fileflags"
	"github.com/lampause/lampause/job"
)

const rollbackLong = `Roll running processes back to one of their images, in place. The image is verified first.
The rollback is refused if one of the processes has ended, or another holds their file
locks. If a file could not be restored, the command ends with 70 while the program runs on.`

func newRollback() *cobra.Command {
	var pid int
	var files solo.FileOptions
	var extra []string
	cmd := &cobra.Command{
		Use:   "rollback --pid P DIR[@EPOCH]",
		Short: "Roll running processes back to a checkpoint",
		Long:  rollbackLong,
		Args:  oneArg("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if pid <= 1 {
				return cmdline.Usage("--pid is needed")
			}
			if err := filesWord(files.Files); err != nil {
				return err
			}
			nums, err := solo.ParseOutsiders(extra)
			if err != nil {
				return err
			}
			ctx, hide := status(cmd).ShowOwn(cmd.Context(), "rollback")
			r, err := solo.RollBack(ctx, solo.ProgramOf(pid), args[0], files, nums)
			if hide(); err != nil {
				return err
			}
			if !wantsJSON(cmd) {
				if err := warn(cmd, r.Notes); err != nil {
					return err
				}
			}
			err = report(cmd, r, fmt.Sprintf("process %d is back at epoch %d: %d bytes in %.1f ms", r.PID, r.Epoch, r.RestoredBytes, r.RollbackMS))
			return cmp.Or(err, r.Verdict())
		},
	}
	cmd.Flags().IntVar(&pid, "pid", 0, "the process")
	fileflags.Scope(cmd.Flags(), &files.Scope)
	cmd.Flags().StringVar(&files.Files, "files", "undo", filesHelp)
	cmd.Flags().StringArrayVar(&extra, "extra-file", nil, "`FD` comes from outside and stays as it is (repeatable)")
	return cmd
}

// filesHelp says what the values of --files mean for a program that is rolled back.
const filesHelp = "`POLICY` for files: undo, truncate, seek, verify or save"

// filesWord checks the value of --files.
func filesWord(word string) error {
	if slices.Contains(job.FilePolicies(), word) {
		return nil
	}
	return cmdline.Usage("--files %q: not one of %s", word, strings.Join(job.FilePolicies(), ", "))
}

// warn prints notes for people.
func warn(cmd *cobra.Command, notes []string) error {
	for _, n := range notes {
		if _, err := fmt.Fprintln(cmd.ErrOrStderr(), "lam: "+n); err != nil {
			return fmt.Errorf("print: %w", err)
		}
	}
	return nil
}
