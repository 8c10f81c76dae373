package rerun

import (
	"os"
	"strings"

	"github.com/lampause/lampause/batch/internal/rerun/replay"
)

// postNotice writes the notice. Nothing depends on it.
func (g *Guard) postNotice() {
	j := &g.Step.Ledger.Job
	if len(j.Outputs) == 0 {
		return
	}
	if info, err := os.Stat(j.Outputs[0].Path); err != nil || !info.Mode().IsRegular() {
		return
	}
	f, err := os.OpenFile(j.Outputs[0].Path+replay.NoticeSuffix, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil { // a concurrent step was quicker
		return
	}
	defer f.Close()
	g.Step.Record.Notice = f.Name()
	_, _ = f.WriteString(replay.NoticeStart + strings.Join(g.Program.Argv, " ") + `
  This file is removed when that command resumes or ends. If the job has ended instead,
  its results are incomplete: the script started from its first line, and failed or skipped the command.
  Use lam sbatch, which runs each line once, or correct the script` + j.ResumeHint() + "\n")
	_ = g.Step.Save()
}
