package solo

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/handlers"
	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/mpi/rankenv"
)

// watch starts the witness of file changes, from the first process in n on. The program also runs
// without a witness; none then says why. scope is nil for lam proc, whose checkpoints other commands take.
//
// Expected errors: statefile.ErrNewer; pid1.ErrGone; ctx's.
func watch(ctx context.Context, n *sandbox.Sandbox, files journal.Config, scope *scratchdir.Scope, images string) (d *undo.Driver, none, err error) {
	ctx, cancel := progress.WithTimeout(ctx, filesLimit)
	defer cancel()
	d = &undo.Driver{Files: files, Witness: n.Files, IsTransient: scratchdir.MatchTransient(os.Environ())}
	open := undo.WithScratch(undo.WithImages(n.Files, images), scope)
	if scope == nil {
		open = undo.ForDetached(n.Files)
	}
	if err = undo.Open(ctx, open, files, false); errors.Is(err, witness.ErrNone) && !errors.Is(err, pid1.ErrGone) {
		d.Witness, none, err = undo.Absent(err), err, nil
		if rankenv.StoresUndumpable(os.Environ()) {
			err = handlers.Client{Init: n}.Intercept(ctx, handlers.Tables{})
		}
		return d, none, err
	}
	return d, nil, err
}

// warnUnrecorded reports a failure to record a stop. That is no reason for another exit status: a restart
// then sets aside what it discards.
func warnUnrecorded(err error) {
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "lam:", err) // nowhere to report it
	}
}

// FileOptions are the flags of `lam proc` about a program's files.
type FileOptions struct {
	Files string         // a job.FilePolicy
	Scope journal.Config // only Exempt and AsideLimit, in addition to those of the program
}

// procFiles are the files of a program, as one command of `lam proc` sees them. They are its engine.Journal.
type procFiles struct {
	*undo.Detached
	program covered
	init    int            // our pid of the init above a running program
	asker   witness.Asker  // leads to that init; nil if lam has not started the program
	policy  job.FilePolicy // what the user wants
	choice  job.OnConflict // of a restart
	notes   []job.Note     // of the rollback

	images string   // the directory of a checkpoint
	own    []string // as in pause.Config
	state  []byte   // from Begin, for the image

	unrecorded bool // Begin found no journal, or aim did not find that of the image
}

// filesOf finds the files of the program that runs as process pid.
func filesOf(pid int, o FileOptions) (*procFiles, error) {
	c, init, err := coveredAround(pid)
	if err != nil {
		return nil, err
	}
	d, err := undo.Find(undo.WithScope(c.Files, o.Scope), fmt.Sprintf("/proc/%d/root/proc", init))
	f := &procFiles{Detached: d, program: c, init: init, policy: job.FilePolicy(o.Files)}
	if c.Root != 0 {
		f.asker = c.Relay
	}
	return f, err
}

// filesAgain finds the files of a program that is restarted from an image in the directory images.
func filesAgain(ctx context.Context, m *image.Manifest, images string, o *RestartOptions) (*procFiles, error) {
	c, err := coveredBy(m.PMI)
	if err != nil {
		return nil, err
	}
	c.Files = undo.WithScope(c.Files, o.Scope)
	d, err := undo.Find(undo.WithScope(c.Files, journal.Config{Exempt: recreated(m, c.Own)}), "")
	if err != nil {
		return nil, err
	}
	f := &procFiles{Detached: d, program: covered{Files: c.Files, Why: c.Why, Findings: c.Findings}, policy: job.FilePolicy(o.Files)}
	if len(c.Files.Dirs) > 0 && !d.TakeOver(ctx) {
		f.program.Files.Key = rand.Text() // an image knows its journal by key and number
	}
	f.choice = o.OnConflict
	killedAt, _ := os.Readlink(killedMark(images)) // without the mark, files may have changed
	f.aim(c, o.OnConflict, killedAt == strconv.FormatUint(uint64(m.Epoch), 10))
	return f, nil
}

// recreated lists what is missing in a program's own temporary directories. The image brings it back, so its
// removal is no conflict.
func recreated(m *image.Manifest, own []string) (missing []string) {
	for _, at := range m.Places {
		if !job.Within(at.Path, own) || at.Mode&unix.S_IFMT != unix.S_IFREG || !at.Stored() {
			continue
		}
		if _, err := os.Lstat(at.Path); errors.Is(err, fs.ErrNotExist) {
			missing = append(missing, at.Path)
		}
	}
	return missing
}

// Begin starts the journal for the image of epoch e. The journal has numbers of its own, and keeps all epochs whose
// images exist.
func (f *procFiles) Begin(ctx context.Context, e, _ job.Epoch, writers []witness.Writer) (stay job.Stay, err error) {
	c := covered{Files: f.Files, Why: f.program.Why, Own: f.own}
	if c.Findings, err = f.program.Log.read(); err != nil {
		return stay, err
	}
	if f.asker != nil {
		c.Findings = append(c.Findings, undo.ListFindings(ctx, sandbox.Orders(f.asker))...)
	}
	if f.policy == job.FilesUndo && len(c.Files.Dirs) > 0 {
		c.Epoch, stay, err = f.BeginFor(ctx, imagePath(f.images, e), writers)
		c.Unrecorded = c.Epoch == 0
		f.unrecorded = c.Unrecorded
	}
	if f.policy == job.FilesUndo && c.Why != "" {
		stay.Notes = append(stay.Notes, c.Why)
	}
	if err == nil && len(c.Files.Dirs)+len(c.Findings) > 0 {
		f.state, err = json.Marshal(c)
	}
	return stay, err
}

// StopWritesAgain does nothing: a journal that commands open by themselves keeps whole files.
func (*procFiles) StopWritesAgain(context.Context, undo.Frozen) error { return nil }

// aim prepares the rollback of the files to an image, given the state stored in it. exact is as in undo.Target.
func (f *procFiles) aim(stored covered, on job.OnConflict, exact bool) {
	switch {
	case f.policy != job.FilesUndo:
	case stored.Epoch > 0:
		f.notes = f.Aim(stored.Files.Key, stored.Epoch, on)
		f.unrecorded = !f.Plays()
	case stored.Unrecorded:
		f.notes = []job.Note{f.Unrecorded(exact)}
	}
}

// rollBack carries out what aim has prepared.
func (f *procFiles) rollBack(ctx context.Context) error {
	notes, err := f.Play(ctx)
	f.notes = append(f.notes, notes...)
	return err
}

// restored follows the restore of the processes, which changes files under some policies.
func (f *procFiles) restored(ctx context.Context) error {
	if f.policy == job.FilesSeek || f.policy == job.FilesVerify {
		return nil
	}
	return f.Invalidate(ctx)
}

// killed records the stop of a program that this command has killed, so that the user cannot change its
// files before that is done.
func (f *procFiles) killed(ctx context.Context, images string, e job.Epoch) {
	if f.unrecorded {
		warnUnrecorded(errors.Join(clearKilled(images), os.Symlink(strconv.FormatUint(uint64(e), 10), killedMark(images))))
	}
	if f.TakeOver(ctx) {
		warnUnrecorded(errors.Join(f.Close(), undo.RecordStop(f.Files)))
	}
}

// killedMark is a symbolic link to the epoch at which a program without a journal was killed. Until the next
// restart, its files are those of that epoch.
func killedMark(images string) string { return filepath.Join(images, "KILLED") }

// clearKilled removes that link.
func clearKilled(images string) error {
	if _, err := os.Lstat(killedMark(images)); errors.Is(err, fs.ErrNotExist) { // the directory may be read-only
		return nil
	}
	return os.Remove(killedMark(images))
}

// imagesOf returns the directory that has the epoch of an image.
func imagesOf(img *image.Reader) string { return filepath.Dir(filepath.Dir(img.Dir())) }

// imagePath is where the image of an epoch is.
func imagePath(dir string, e job.Epoch) string {
	return filepath.Join(dir, strconv.FormatUint(uint64(e), 10))
}
