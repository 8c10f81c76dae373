package commands

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/mask"
)

// ShowStored lists the batch jobs that are stored in dir. JSON has their programs.
func (b Jobs) ShowStored(ctx context.Context, dir string) error {
	items, err := aside.Find(cmdline.ResolvePath(".")) // also of programs that have left no record
	if err != nil {
		b.in.Note("cannot list what was set aside: %v", err)
	}
	if _, err := os.Stat(dir); err != nil && len(items) == 0 {
		return cmdline.Usage("missing JOB, and no batch job has stored anything in %s (--lam-dir); lam jobs lists those of all directories", dir)
	}
	if b.in.Format == cmdline.FormatJSON {
		list, err := ledger.List(mask.Jobs(dir))
		if err != nil {
			return err
		}
		return b.in.EmitJSON(list)
	}
	_, ofJobs, show := b.List(ctx, dir)
	for _, it := range ofJobs {
		if !slices.ContainsFunc(items, func(known aside.Item) bool { return known.File == it.File }) {
			items = append(items, it)
		}
	}
	if err := show(&b.in.Output); err != nil || len(items) == 0 {
		return err
	}
	return errors.Join(b.in.Say("\n%s", cmdline.AsideTitle), b.in.EmitTable(cmdline.AsideHeader(), cmdline.AsideRows(items)))
}
