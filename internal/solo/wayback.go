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
	"time"

	"github.com/lampause/lampause/internal/statefile"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/pause"
)

// wayBack gives access to the journals of a program's files, for a command that does not witness their changes.
type wayBack struct {
	covered
	init   int              // of the program's namespaces
	policy job.FilePolicy   // what the user wants
	files  *journal.Journal // nil: there is none, and none says why
	none   error
	to     job.Epoch // what is played back; 0: nothing
	notes  []string  // for the user
}

// findWay finds the journals of files that are covered.
func findWay(c covered, policy string) *wayBack {
	w := &wayBack{covered: c, policy: job.FilePolicy(policy)}
	if len(c.Files.Dirs) > 0 {
		if w.files, w.none = journal.Find(c.Files); errors.Is(w.none, fs.ErrNotExist) {
			w.none = errNoWay
		}
	}
	return w
}

// wayOf finds the journals of the program that runs as process pid.
func wayOf(pid int, policy string) (*wayBack, error) {
	c, init, err := coveredAround(pid)
	if err != nil {
		return nil, err
	}
	w := findWay(c, policy)
	if errors.Is(w.none, statefile.ErrNewer) {
		return nil, w.none
	}
	w.init = init
	return w, nil
}

func (w *wayBack) close() error {
	if w.files == nil {
		return nil
	}
	err := w.files.Close()
	w.files = nil
	return err
}

// begin starts the journal for the image at path, while the processes of pod are frozen. state is to be
// stored in that image.
func (w *wayBack) begin(ctx context.Context, pod *pause.Pod, path string) (state []byte, notes []string, err error) {
	c := covered{Files: w.Files, Why: w.Why}
	switch {
	case w.policy != job.FilesUndo:
	case w.Why != "":
		notes = []string{w.Why}
	case w.none != nil:
		notes = []string{fmt.Sprintf("files in %s get only their length back, not their contents: %v", w.Files.Dirs[0], w.none)}
	case w.files != nil:
		if c.Epoch, notes, err = w.beginNext(ctx, pod, path); err != nil {
			return nil, notes, err
		}
	}
	if len(c.Files.Dirs) > 0 {
		state, err = json.Marshal(c)
	}
	return state, notes, err
}

func (w *wayBack) beginNext(ctx context.Context, pod *pause.Pod, path string) (e job.Epoch, notes []string, err error) {
	writers, err := writersOf(pod)
	if err != nil {
		return 0, nil, err
	}
	if e, err = w.files.Next(); err != nil {
		return 0, nil, err
	}
	if notes, err = w.files.Begin(ctx, e, 0, witness.Writers(w.inside(), writers)); err == nil {
		err = w.files.Tie(e, path)
	}
	return e, notes, err
}

// inside is the /proc of the program.
func (w *wayBack) inside() string { return fmt.Sprintf("/proc/%d/root/proc", w.init) }

// prune drops the journals that no image needs any more.
func (w *wayBack) prune() error {
	if w.files == nil {
		return nil
	}
	return w.files.Prune(func(image string) bool {
		_, err := os.Stat(image)
		return !errors.Is(err, fs.ErrNotExist)
	})
}

// aim determines whether the files can be restored to an image, given the state stored in it.
func (w *wayBack) aim(image covered) {
	switch {
	case w.policy != job.FilesUndo || image.Epoch == 0:
		return
	case w.none == nil && (w.files == nil || w.Files.Key != image.Files.Key || !w.files.Has(image.Epoch)):
		w.none = journal.ErrUnknownEpoch
	}
	if w.none == nil {
		w.to = image.Epoch
		return
	}
	w.notes = append(w.notes, fmt.Sprintf("files in %s: only lengths were put back: %v", image.Files.Dirs[0], w.none))
}

// undone reports whether undo puts the file at path back.
func (w *wayBack) undone(path string) bool { return w.to > 0 && job.Within(path, w.Files.Dirs) }

// undo plays the journals back, however long that takes, because a partial playback is useless. For the
// same reason it finishes a playback during which an earlier command was killed, even if files are to
// stay as they are.
func (w *wayBack) undo(ctx context.Context) error {
	if w.to == 0 {
		if w.files == nil || errors.Is(w.none, errRuns) {
			return nil
		}
		return w.files.Finish()
	}
	if w.init != 0 {
		w.files.Suspect(func() []journal.Writer { return witness.Unseen(w.inside()) })
	}
	notes, err := w.files.Back(context.WithoutCancel(ctx), w.to, rand.Text())
	w.notes = append(w.notes, notes...)
	return err
}

// forget drops journals that are no longer valid, because files were put back without them.
func (w *wayBack) forget(ctx context.Context) error {
	if w.files == nil || w.to > 0 || w.policy == job.FilesSeek || w.policy == job.FilesVerify {
		return nil
	}
	return w.files.Forget(context.WithoutCancel(ctx))
}

var errNoWay = errors.New("there is no journal of them")

var errRuns = errors.New("the program that the image was made of still runs")

// again finds the journals of a program that is restarted from an image with the given state, and what
// covers its files from now on.
func again(ctx context.Context, state []byte, policy string) (w *wayBack, now covered, err error) {
	c, err := coveredBy(state)
	if err != nil {
		return nil, c, err
	}
	w = findWay(c, policy)
	if errors.Is(w.none, statefile.ErrNewer) {
		return nil, c, w.none
	}
	for begin := time.Now(); w.files != nil && !w.files.Alone(); time.Sleep(passSlice) {
		if ctx.Err() != nil || time.Since(begin) > passLimit { // a killed program would be gone by now
			w.none = errRuns
			break
		}
	}
	w.aim(c)
	now = covered{Files: c.Files, Why: c.Why}
	if len(now.Files.Dirs) > 0 && (w.files == nil || errors.Is(w.none, errRuns)) {
		now.Files.Key = rand.Text() // an image knows its journal by key and number
	}
	return w, now, nil
}

// imagePath is where the image of an epoch is.
func imagePath(dir string, e job.Epoch) string {
	return filepath.Join(dir, strconv.FormatUint(uint64(e), 10))
}
