package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/job"
)

const cleanLong = `List the checkpoints and file journals that your ended batch jobs have left, or those of
some jobs. With --remove, remove them: the jobs can then no longer be resumed.

The jobs' own files always stay. So does all of a job that is queued or running, or may
be, that has undelivered output or an unfinished rollback, or that a newer release has
stored. The list gives the reason. Data that was set aside is counted, and stays until
"lam aside remove" deletes it.`

// leftover is a row of lam clean.
type leftover struct {
	Job     string   `json:"job"`
	ID      string   `json:"id"`
	Paths   []string `json:"paths"`
	Bytes   int64    `json:"disk_bytes"`
	Aside   int64    `json:"set_aside_bytes,omitempty"` // it stays
	Removed bool     `json:"removed"`
	Kept    string   `json:"kept,omitempty"` // the reason
}

type cleanOptions struct {
	dir           string
	remove, ended bool
}

func newClean(in *cmdline.Invocation) *cobra.Command {
	var o cleanOptions
	cmd := &cobra.Command{
		Use:   "clean [JOB]...",
		Short: "List or remove what ended batch jobs have left",
		Long:  cleanLong,
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.ended && len(args) == 0 {
				return cmdline.Usage("--ended: name the jobs that have ended")
			}
			s, named := findBatch(in, o.dir), map[*catalog.Job]bool{}
			for _, word := range args {
				jobs, err := s.Named(word)
				if err != nil || len(jobs) == 0 {
					return cmdline.Usage("%v", cmp.Or(err, errors.New(cmdline.NoBatchJob(word))))
				}
				for _, j := range jobs {
					named[j] = true
				}
			}
			jobs := slices.DeleteFunc(s.Jobs, func(j *catalog.Job) bool { return len(args) > 0 && !named[j] })
			return o.clean(cmd.Context(), in, s.Inspect(cmd.Context(), jobs), len(args) > 0)
		},
	}
	cmd.Flags().BoolVar(&o.remove, "remove", false, "remove what is listed as removable")
	cmd.Flags().BoolVar(&o.ended, "ended", false, "the named jobs have ended, although no batch system says so")
	cmd.Flags().StringVar(&o.dir, "lam-dir", "", cmdline.LamDirHelp)
	return cmd
}

// clean fails if a removal does, or if a job has to stay that was named for removal.
func (o cleanOptions) clean(ctx context.Context, in *cmdline.Invocation, jobs []*catalog.Job, named bool) (failed error) {
	list, removable := []leftover{}, false
	var rows [][]string
	for _, j := range jobs {
		if len(j.Left) == 0 && len(j.SetAside) == 0 {
			continue
		}
		l, verdict := leftover{Job: j.Job, ID: j.ID, Paths: append([]string{}, j.Left...), Bytes: j.Bytes, Aside: j.AsideBytes}, "removable"
		err := fmt.Errorf("only data that was set aside is left; `lam aside %s` lists it", j.Job)
		if len(j.Left) > 0 {
			err = j.Removable(o.ended)
		}
		tried := o.remove && (err == nil || named && len(j.Left) > 0)
		if o.remove && err == nil {
			err = j.Remove(ctx, o.ended)
			l.Removed, verdict = err == nil, "removed"
		}
		if removable = removable || err == nil; err != nil {
			l.Kept, verdict = err.Error(), "kept: "+err.Error()
			if tried {
				failed = cmdline.WithExit(1, fmt.Errorf("%s is not removed: %w", j.ID, err))
			}
		}
		list, rows = append(list, l), append(rows, []string{
			j.ID, in.Shorten(j.Name, cmdline.NameWidth), string(j.State), job.SizeText(j.Bytes), cmdline.AsideText(j.AsideBytes), strings.Join(j.Left, ","), verdict,
		})
	}
	if len(list) == 0 && in.Format != cmdline.FormatJSON {
		if !named && in.NoteOtherAside(nil) {
			return in.Say("no checkpoints to clean")
		}
		return in.Say("nothing to clean")
	}
	if !named && in.Format != cmdline.FormatJSON {
		defer in.NoteOtherAside(setAsideBy(jobs))
	}
	err := in.Emit(list, []string{"BATCH-JOB", "NAME", "STATE", "ON-DISK", "SET-ASIDE", "PATHS", "VERDICT"}, rows)
	if removable && !o.remove && in.Format != cmdline.FormatJSON {
		in.Note("nothing was removed; repeat the command with --remove")
	}
	return cmp.Or(err, failed)
}
