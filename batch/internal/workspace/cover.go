package workspace

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// Cover returns the configuration that rolls back the files in a program's working directory, and in those
// that the user has named, and the reason if the former are left out. It returns neither if there is no such directory.
func Cover(dir string, named ...string) (files journal.Config, why string) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return files, "" // the program does not start either
	}
	files, unseen := journal.Scope([]string{dir}, named, host.HomeDir())
	if why = strings.Join(unseen, "; "); why != "" && len(named) == 0 {
		return journal.Config{}, why
	}
	files.Key = rand.Text()
	return files, why
}

// Cover arranges for files to be rolled back with the program when a run continues from an image taken before
// its end, if the policy asks for that. It removes the journals of earlier runs.
func (w *Space) Cover(policy job.FilePolicy) {
	if err := w.Step.Record.RemoveJournals(); err != nil {
		w.Say("journals of files stay for a while: " + err.Error())
	}
	dir := w.JournalDir()
	if w.Sandbox != nil { // its archive takes the place of a journal
		if len(w.Scope.Dirs) == 0 {
			return
		}
		dir = w.Scope.Dirs[0]
	}
	files, why := Cover(dir, w.Scope.Dirs...)
	// Every run removes the temporary directory, and the next one gets it from the image.
	if temp, err := filepath.EvalSymlinks(w.Step.Record.Temp); err == nil && job.Within(temp, files.Dirs) {
		files.Exempt = append(files.Exempt, temp)
	}
	if w.Sandbox != nil {
		files.Exempt = append(files.Exempt, job.ExemptPath(w.Sandbox.Dir))
	}
	if w.Step.Record.Dirs = files.Dirs; policy != job.FilesUndo {
		files.Dirs, files.Key, why = nil, "", ""
		if len(w.Scope.Dirs) > 0 && !w.Cluster { // where mpirun says so
			why = fmt.Sprintf("--files %s puts no directory back, nor those of --files-dir", policy)
		}
	}
	if len(files.Dirs) == 0 {
		w.Step.Record.Scratch.Scope.StoreTempWhole(w.Program.Dir)
	}
	if why != "" {
		w.Say(why)
	}
	w.Step.Record.Files = undo.WithScope(files, *w.Scope)
}
