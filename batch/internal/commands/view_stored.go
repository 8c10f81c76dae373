package commands

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/internal/mask"
	"github.com/lampause/lampause/job"
)

// ShowStored lists the programs of batch jobs that are stored in dir.
func (b Jobs) ShowStored(dir string) error {
	items, err := aside.Find(cmdline.ResolvePath(".")) // also of programs that have left no record
	if err != nil {
		b.in.Note("cannot list what was set aside: %v", err)
	}
	if _, err := os.Stat(dir); err != nil && len(items) == 0 {
		return cmdline.Usage("missing JOB, and no batch job has stored anything in %s (--lam-dir); lam jobs lists those of all directories", dir)
	}
	list, err := ledger.List(mask.Jobs(dir))
	if err != nil {
		return err
	}
	rows := make([][]string, 0, len(list))
	for _, s := range list {
		for _, it := range s.SetAside {
			if !slices.ContainsFunc(items, func(known aside.Item) bool { return known.File == it.File }) {
				items = append(items, it)
			}
		}
		state := string(s.State)
		if s.Status != nil {
			state += " " + statusText(unix.WaitStatus(*s.Status))
		}
		rows = append(rows, []string{
			s.Job, state, strconv.Itoa(s.Runs), s.Node, s.Ran.Round(time.Second).String(), cmdline.EpochText(s.Epoch),
			job.SizeText(s.Bytes), s.Dir, strings.Join(s.Program.Argv, " "),
		})
	}
	err = b.in.Emit(list, []string{"JOB", "STATE", "RUNS", "NODE", "RAN", "EPOCH", "ON-DISK", "DIR", "COMMAND"}, rows)
	if err != nil || len(items) == 0 || b.in.Format == cmdline.FormatJSON {
		return err
	}
	return errors.Join(b.in.Say("\n%s", cmdline.AsideTitle), b.in.EmitTable(cmdline.AsideHeader(), cmdline.AsideRows(items)))
}

// statusText is how a program ended, as a shell reports it.
func statusText(ws unix.WaitStatus) string {
	if ws.Signaled() {
		return fmt.Sprintf("by signal %d", ws.Signal())
	}
	return strconv.Itoa(ws.ExitStatus())
}
