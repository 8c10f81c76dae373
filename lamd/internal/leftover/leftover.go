// Package leftover tracks what jobs leave in their owners' directories: the journals by which their
// files are rolled back. A job that ends removes them, but not on a node that its pods have left,
// and not when it can be restarted. So every node notes beside the images of a job where it may
// have journals, and these are removed together with the images.
package leftover

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// suffix follows the name of a job's directory of images. The directory belongs to the
// job's owner, but this file does not, because it says whose rights are used.
const suffix = ".files"

// noteFormat is the version of that file.
const noteFormat statefile.Format = 1

// removeMax bounds one try to remove a job's journals, which may hold very many files.
const removeMax = 10 * time.Second

// record holds what must still be known once the job itself is forgotten.
type record struct {
	Files  journal.Config `json:"files"`
	UID    uint32         `json:"uid"`
	GID    uint32         `json:"gid"`
	Groups []uint32       `json:"groups,omitempty"`

	Finished bool      `json:"finished,omitempty"` // for Main; no note says so
	Check    job.Epoch `json:"check,omitempty"`    // likewise: remove nothing, and print the conflicts of a restart from this epoch
}

// Note remembers whose files may be rolled back by journals that are made from here. images
// is the directory of the job's images.
//
// Expected errors: those of the file system.
func Note(images string, s *job.Spec) error {
	if !s.Undoes() || images == "" {
		return nil
	}
	return noteFormat.Save(images+suffix, record{
		Files: undo.FilesOf(s), UID: s.UID, GID: s.GID, Groups: s.Groups,
	})
}

// Leave forgets the notes below a state directory: its node has left a cluster that goes on, and
// may go back to the files from images of other nodes.
//
// Expected errors: those of the file system.
func Leave(state string) error {
	notes, err := filepath.Glob(filepath.Join(state, "*", "jobs", "*"+suffix))
	errs := []error{err}
	for _, n := range notes {
		errs = append(errs, noteFormat.Remove(n))
	}
	return errors.Join(errs...)
}

// CheckVersions returns an error if a newer release wrote a note below a state directory. That note
// may be the only trace of a job's journals, so the directory has to stay.
//
// Expected errors: one that names the note and its version.
func CheckVersions(state string) error {
	notes, err := filepath.Glob(filepath.Join(state, "*", "jobs", "*"+suffix))
	for _, n := range notes {
		if err := noteFormat.CheckFile(n); errors.Is(err, statefile.ErrNewer) {
			return err
		}
	}
	return err
}

// errUsed says that a job runs that needs the journals.
var errUsed = errors.New("they are in use")

// RemoveAll removes the journals of all jobs that have images below a state directory,
// except those that other clusters need.
//
// Expected errors: those of Remove, joined.
func RemoveAll(ctx context.Context, state string) error {
	root, err := os.OpenRoot(state)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	notes, err := fs.Glob(root.FS(), "*/jobs/*"+suffix)
	errs := []error{err}
	for _, n := range notes {
		if err := remove(ctx, root, n, false); !errors.Is(err, errUsed) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// Remove removes the journals of a job that has ended, with the rights of its owner, who controls
// their content. If the job was ever stored in a shared directory and has not finished by itself,
// they stay, because its later lives use them too. Missing journals are not an error.
//
// Expected errors: one that names the directories; the note stays, for another try.
func Remove(ctx context.Context, images string, finished bool) error {
	root, err := os.OpenRoot(filepath.Dir(images))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	ctx, cancel := context.WithTimeout(ctx, removeMax)
	defer cancel()
	return remove(ctx, root, filepath.Base(images)+suffix, finished)
}

func remove(ctx context.Context, in *os.Root, note string, finished bool) error {
	r, err := read(in, note)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if errors.Is(err, statefile.ErrNewer) {
		return err
	}
	if err == nil {
		r.Finished = finished
		_, err = r.run(ctx)
	}
	if err != nil {
		return fmt.Errorf("journals of files in %s stay: %w", strings.Join(r.Files.Dirs, ", "), err)
	}
	return in.Remove(note)
}

// read reads a note. In a user's own cluster the user may have written anything there, and
// root may halt that cluster: so a note grants no more rights than its owner has.
func read(in *os.Root, note string) (r record, err error) {
	f, err := in.OpenFile(note, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return r, err
	}
	defer func() { _ = f.Close() }()
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return r, err
	}
	text, err := io.ReadAll(io.LimitReader(f, 1<<20))
	if err == nil {
		err = noteFormat.Unmarshal(f.Name(), text, &r)
	}
	if st.Uid != 0 {
		r.UID, r.GID, r.Groups = st.Uid, st.Gid, nil
	}
	return r, err
}

// Command is the first argument with which a program must call Main.
const Command = "forget"

// checkMax bounds the search for conflicts.
const checkMax = time.Minute

// Conflicts is journal.Conflicts with the rights of the job's owner.
//
// Expected errors: those of journal.Conflicts, as text.
func Conflicts(ctx context.Context, s *job.Spec, e job.Epoch) (found []job.Conflict, err error) {
	if !s.Undoes() || e == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkMax)
	defer cancel()
	r := record{Files: undo.FilesOf(s), UID: s.UID, GID: s.GID, Groups: s.Groups, Check: e}
	said, err := r.run(ctx)
	if err == nil {
		err = json.Unmarshal(said, &found)
	}
	return found, err
}

// run calls Main in a separate process, which may hang as long as a file server does, and returns its output.
func (r *record) run(ctx context.Context) ([]byte, error) {
	text, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "/proc/self/exe", Command)
	cmd.Dir, cmd.Env = "/", kernel.PassWithout()
	cmd.Stdin = bytes.NewReader(text)
	if me := os.Geteuid(); me == 0 && r.UID != 0 { // a user's own cluster may map that user to other ids
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: r.UID, Gid: r.GID, Groups: r.Groups}}
	}
	said, err := cmd.CombinedOutput()
	if err != nil && cmd.ProcessState != nil && cmd.ProcessState.ExitCode() == job.ExitCheckpoint {
		return nil, errUsed
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, bytes.TrimSpace(said))
	}
	return said, nil
}

// Main is `lamd forget`: it removes the journals that the record on in names, unless somebody
// else needs them. It also serves Conflicts.
func Main(in io.Reader, out io.Writer) int {
	var r record
	err := json.NewDecoder(in).Decode(&r)
	if err == nil && r.Check > 0 {
		found, failed := journal.Conflicts(r.Files, r.Check)
		if err = errors.Join(failed, json.NewEncoder(out).Encode(found)); err == nil {
			return 0
		}
	}
	if err == nil && !r.Finished {
		kept, open, err1 := journal.Needed(r.Files)
		switch err = err1; {
		case kept:
			return 0
		case open:
			return job.ExitCheckpoint
		}
	}
	if err == nil {
		err = journal.Remove(r.Files)
	}
	if err != nil {
		_, _ = fmt.Fprintln(out, err) // for the parent process's log
		return job.ExitInternal
	}
	return 0
}
