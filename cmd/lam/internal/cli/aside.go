package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

const asideLong = `Before a rollback discards data that somebody other than the job may have written, it
keeps a copy in a .lampause.aside-* directory, until you restore or remove it.

JOB is a cluster's job or a batch job, as for "lam job". DIR selects your data that came
from below it or is stored there; the default is the current directory. Write ./3 for a
directory named 3. An ITEM is an ID from the list, or the file that the data came from.`

// asides is the command `lam aside`.
type asides struct {
	app *App
	to  string // --to of restore
	dir string // --lam-dir
}

func newAside(a *App) *cobra.Command {
	s := &asides{app: a}
	atMostOne := func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return cmdline.Exactly("JOB or DIR")(cmd, args)
	}
	atLeastOne := func(cmd *cobra.Command, args []string) error {
		return cmdline.Exactly("JOB or DIR")(cmd, args[:min(1, len(args))])
	}
	cmd := &cobra.Command{
		Use: "aside [JOB | DIR]", Short: "List, restore or remove data that rollbacks have set aside", Long: asideLong, Args: atMostOne, RunE: s.list,
	}
	restore := &cobra.Command{
		Use: "restore JOB|DIR [ITEM]...", Short: "Restore data that was set aside", Args: atLeastOne, RunE: s.restore,
		Long: `Get the named items back, or all. Nothing is overwritten: a whole file gets its old
name if that is free, and anything else becomes FILE.aside-ID.`,
	}
	cmd.PersistentFlags().StringVar(&s.dir, "lam-dir", "", cmdline.LamDirHelp)
	restore.Flags().StringVar(&s.to, "to", "", "new `FILE` for a single item")
	cmd.AddCommand(
		&cobra.Command{Use: "list [JOB | DIR]", Short: "List the data that was set aside", Args: atMostOne, RunE: s.list},
		restore,
		&cobra.Command{Use: "remove JOB|DIR [ITEM]...", Short: "Delete the named items, or all", Args: atLeastOne, RunE: s.remove},
	)
	return cmd
}

// find returns the items of a job or a directory.
func (s *asides) find(ctx context.Context, of string) (items []aside.Item, err error) {
	_, notNumber := job.ParseID(of)
	if st, err := os.Stat(of); notNumber != nil && err == nil && st.IsDir() {
		return aside.Find(cmdline.ResolvePath(of))
	}
	found := false
	err = s.app.withJob(ctx, jobWord{word: of, dir: s.dir}, func(j cmdline.BatchJob) (err error) {
		found = true
		items, err = j.SetAside()
		return err
	}, func(c *control.Client, id job.ID) error {
		d, err := c.Job(ctx, id)
		if err == nil {
			items, err = setAsideBy(&d.Spec)
		}
		return err
	})
	if notNumber != nil && !found {
		return nil, cmdline.Usage("%s is no directory, and %v", of, err)
	}
	return items, err
}

// setAsideBy lists what a job of the cluster has set aside, as far as this host sees its directories.
func setAsideBy(spec *job.Spec) ([]aside.Item, error) {
	return aside.ListAll(journal.AsideDirs(undo.FilesOf(spec)))
}

// chosen returns the items that the arguments JOB|DIR [ITEM]... name.
func (s *asides) chosen(ctx context.Context, args []string) ([]aside.Item, error) {
	items, err := s.find(ctx, args[0])
	if err != nil || len(args) == 1 {
		return items, err
	}
	named := map[string]bool{}
	for _, name := range args[1:] {
		path, found := cmdline.ResolvePath(name), false
		for _, it := range items {
			if it.ID == name || it.Path == path {
				named[it.File], found = true, true
			}
		}
		if !found {
			return nil, cmdline.Usage("%s: no such item; lam aside %s lists them", name, args[0])
		}
	}
	return slices.DeleteFunc(items, func(it aside.Item) bool { return !named[it.File] }), nil
}

func (s *asides) list(cmd *cobra.Command, args []string) error {
	of := "."
	if len(args) > 0 {
		of = args[0]
	}
	items, err := s.find(cmd.Context(), of)
	if err != nil && len(items) == 0 {
		return err
	}
	return errors.Join(s.app.Emit(append([]aside.Item{}, items...), cmdline.AsideHeader(), cmdline.AsideRows(items)), err)
}

func (s *asides) restore(cmd *cobra.Command, args []string) error {
	items, err := s.chosen(cmd.Context(), args)
	if err != nil {
		return err
	}
	if s.to != "" && len(items) != 1 {
		return cmdline.Usage("--to takes one item, and there are %d: name its ID", len(items))
	}
	slices.Reverse(items) // the newest version gets the file's own name
	return s.each(items, "RESTORED-AS", func(it aside.Item) (string, error) { return aside.Restore(it, s.to) })
}

func (s *asides) remove(cmd *cobra.Command, args []string) error {
	items, err := s.chosen(cmd.Context(), args)
	if err != nil {
		return err
	}
	return s.each(items, "REMOVED", func(it aside.Item) (string, error) { return it.File, aside.Remove(it) })
}

// each applies do to all items, and prints those for which it succeeded with the file that it returned.
func (s *asides) each(items []aside.Item, column string, do func(aside.Item) (string, error)) (err error) {
	done, rows := []aside.Item{}, [][]string{}
	for _, it := range items {
		file, failed := do(it)
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("%s of %s: %w", it.ID, it.Path, failed))
			continue
		}
		it.File = file
		done, rows = append(done, it), append(rows, []string{it.ID, it.Path, file})
	}
	return errors.Join(s.app.Emit(done, []string{"ID", "FILE", column}, rows), err)
}
