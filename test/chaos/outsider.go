package chaos

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
)

// Outsider creates, appends to and renames files of its own in a job's directory, as a user does while
// the job runs. It is not safe for concurrent use.
type Outsider struct {
	dir   string
	uid   int
	rand  *rand.Rand
	steps int
	files []ownFile
}

type ownFile struct {
	path string
	text []byte
}

// NewOutsider returns an outsider whose files in dir belong to uid.
func NewOutsider(dir string, uid int, seed uint64) *Outsider {
	return &Outsider{dir: dir, uid: uid, rand: rand.New(rand.NewPCG(seed, 1))} //nolint:gosec // it has to repeat
}

// Step makes one change.
//
// Expected errors: those of the file system, as when a file has been taken away.
func (o *Outsider) Step() error {
	o.steps++
	path, line := filepath.Join(o.dir, fmt.Sprint("outsider.", o.steps)), fmt.Appendln(nil, "step", o.steps)
	choice := o.rand.IntN(8)
	if choice == 0 || len(o.files) == 0 {
		o.files = append(o.files, ownFile{path, line})
		return errors.Join(os.WriteFile(path, line, 0o600), os.Chown(path, o.uid, -1))
	}
	own := &o.files[o.rand.IntN(len(o.files))]
	if choice == 1 {
		old := own.path
		own.path = path
		return os.Rename(old, path)
	}
	f, err := os.OpenFile(own.path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	own.text = append(own.text, line...)
	_, err = f.Write(line)
	return errors.Join(err, f.Close())
}

// Collect removes the files that are as the outsider left them.
//
// Expected errors: one that names all others.
func (o *Outsider) Collect() error {
	var errs []error
	for _, f := range o.files {
		text, err := os.ReadFile(f.path)
		switch {
		case err != nil:
		case bytes.Equal(text, f.text):
			err = os.Remove(f.path)
		default:
			err = fmt.Errorf("%s has %q, not %q", f.path, text, f.text)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
