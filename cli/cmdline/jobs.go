package cmdline

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
)

// LamDirHelp describes --lam-dir in the commands that list jobs.
const LamDirHelp = "look only at the batch jobs whose checkpoints are in `DIR`"

// BatchJob is the batch job that a command line names, or the tasks of that array. Its methods print their results.
type BatchJob interface {
	Describe() error
	SetAside() ([]aside.Item, error)
	Checkpoint(ctx context.Context) error
	Vacate(ctx context.Context) error
	Kill(ctx context.Context) error
}

// NoteOtherAside names the data that was set aside from the working directory, and is not among the known items.
// It reports whether there is any. Jobs that no list remembers have left that data.
func (o *Output) NoteOtherAside(known []aside.Item) bool {
	listed := map[string]bool{}
	for _, it := range known {
		listed[it.File] = true
	}
	items, _ := aside.Find(ResolvePath(".")) // lam aside reports a store that cannot be read
	if items = slices.DeleteFunc(items, func(it aside.Item) bool { return listed[it.File] }); len(items) > 0 {
		o.Note("%s", aside.Summary(items))
	}
	return len(items) > 0
}

// AsideText is the size of data that was set aside, in a table; empty for none.
func AsideText(bytes int64) string {
	if bytes == 0 {
		return ""
	}
	return job.SizeText(bytes)
}

// NoBatchJob is the message for a word that names no batch job.
func NoBatchJob(word string) string {
	return fmt.Sprintf("no batch job %s is known (lam jobs lists them; --lam-dir names another directory of checkpoints)", word)
}

// EpochText is an epoch in a table; empty if the job has none.
func EpochText(e job.Epoch) string {
	if e == 0 {
		return ""
	}
	return strconv.FormatUint(uint64(e), 10)
}

// ExitText is an exit code in a table; empty if the job has not ended.
func ExitText(code *int) string {
	if code == nil {
		return ""
	}
	return strconv.Itoa(*code)
}

// AsideTitle heads the items in the output of `lam job`.
const AsideTitle = "Set aside (lam aside restore gets it back, lam aside remove deletes it)"

// AsideHeader names the columns of AsideRows.
func AsideHeader() []string { return []string{"ID", "TIME", "SIZE", "PART", "WRITER", "FILE"} }

// AsideRows returns the table of the data that rollbacks have set aside.
func AsideRows(items []aside.Item) (rows [][]string) {
	for _, it := range items {
		part, writer := "whole", "unknown"
		if !it.Whole {
			part = fmt.Sprintf("from byte %d", it.Offset)
		}
		if it.Others {
			writer = "other"
		}
		rows = append(rows, []string{it.ID, it.Time.Local().Format(time.DateTime), job.SizeText(it.Bytes), part, writer, it.Path})
	}
	return rows
}
