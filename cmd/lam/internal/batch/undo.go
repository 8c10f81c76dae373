package batch

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/engine/undo"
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
	files, unseen := journal.Scope([]string{dir}, named, homeDir())
	if why = strings.Join(unseen, "; "); why != "" && len(named) == 0 {
		return journal.Config{}, why
	}
	files.Key = rand.Text()
	return files, why
}

// homeDir returns the user's home directory without links, "" if there is none.
func homeDir() string {
	home, err := os.UserHomeDir()
	if err == nil {
		home, _ = filepath.EvalSymlinks(home)
	}
	return home
}

// cover arranges for files to be rolled back with the program when a run continues from an image taken before
// its end. It removes the journals of earlier runs.
func (c *carrier) cover() {
	if err := c.step.Record.final(); err != nil {
		c.Say("journals of files stay for a while: " + err.Error())
	}
	dir := c.journalDir()
	if c.rules.sandbox != nil { // its archive takes the place of a journal
		if len(c.Scope.Dirs) == 0 {
			return
		}
		dir = c.Scope.Dirs[0]
	}
	files, why := Cover(dir, c.Scope.Dirs...)
	if why != "" {
		c.Say(why)
	}
	// Every run removes the temporary directory, and the next one gets it from the image.
	if temp, err := filepath.EvalSymlinks(c.step.Record.Temp); err == nil && job.Within(temp, files.Dirs) {
		files.Exempt = append(files.Exempt, temp)
	}
	c.step.Record.Files = undo.WithScope(files, c.Scope)
}

// final removes the journals that roll the step's files back to its checkpoints. The record
// has to be saved afterwards: it keeps what could not be removed, for the next call.
func (r *Record) final() error {
	r.removeNotice()
	var errs []error
	r.Left = slices.DeleteFunc(append(r.Left, r.Files), func(f journal.Config) bool {
		err := journal.ReleaseStart(f)
		if err == nil {
			err = journal.Remove(f)
		}
		errs = append(errs, err)
		return err == nil
	})
	for _, dir := range r.Aside { // of runs before the program started again
		_ = aside.Prune(dir) //nolint:errcheck // more stays than has to
	}
	r.Aside = slices.DeleteFunc(append(r.Aside, journal.AsideDirs(r.Files)...), func(dir string) bool {
		_, err := os.Lstat(dir)
		return err != nil
	})
	r.Files = journal.Config{}
	return errors.Join(errs...)
}
