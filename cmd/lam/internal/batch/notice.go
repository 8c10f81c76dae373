package batch

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/lampause/lampause/internal/host/statefile"
)

// The next run may empty the job's output and then end before it calls lam, as with mkdir under set -e. So a notice
// beside that output says what is unfinished, until the script calls the step again. It is there while the program runs
// if the script may skip the call after a crash.

const (
	noticeSuffix = ".unfinished"
	noticeStart  = "lam: this command has not finished: "
)

// postNotice writes the notice. Nothing depends on it.
func (c *carrier) postNotice() {
	j := &c.step.ledger.job
	if !c.guards() || len(j.Outputs) == 0 {
		return
	}
	if info, err := os.Stat(j.Outputs[0].Path); err != nil || !info.Mode().IsRegular() {
		return
	}
	f, err := os.OpenFile(j.Outputs[0].Path+noticeSuffix, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil { // a concurrent step was quicker
		return
	}
	defer f.Close()
	c.step.Record.Notice = f.Name()
	_, _ = f.WriteString(noticeStart + strings.Join(c.Program.Argv, " ") + `
  This file is removed when that command resumes or ends. If the job has ended instead,
  its results are incomplete: the script started from its first line, and failed or skipped the command.
  Use lam sbatch, which runs each line once, or correct the script` + j.goOn() + "\n")
	_ = c.step.Save()
}

// removeNotice removes the notice, and the copy that `cp *` has made in the program's directory.
func (r *Record) removeNotice() {
	if r.Notice == "" {
		return
	}
	for _, path := range []string{r.Notice, filepath.Join(r.Program.Dir, filepath.Base(r.Notice))} {
		if text, _ := statefile.Read(path, statefile.Large); strings.HasPrefix(string(text), noticeStart) {
			_ = os.Remove(path)
		}
	}
	r.Notice = ""
}
