package solo

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/engine"
	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/mpi/rankenv"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/scratch"
	"github.com/lampause/lampause/process/wishes"
)

// carried is a program that runs under lam, with the session that takes all its checkpoints.
type carried struct {
	failed atomic.Pointer[[]job.Note] // the first callback that has failed

	ns         *sandbox.Sandbox
	inner, pid int
	session    *engine.Session
	stop       func() // ends the Run of session
	files      *undo.Driver
	scratch    *scratch.Tracker
	temp       string    // belongs to the images
	newest     job.Epoch // that a run may resume from
	durable    []string  // as in pause.Config
	polled     job.PolledLimit
	preflight  bool      // as in carry.Around
	tried      job.Epoch // the last one

	requests *wishes.Requests // the program's checkpoint requests; nil: not listening
	front    func()           // gives the terminal back
	once     sync.Once        // for Close
	closed   error
}

// Start implements carry.Engine.
func (en Engine) Start(ctx context.Context, p job.Program, a carry.Around) (_ carry.Program, err error) {
	path, err := lookPath(p.Argv[0])
	if err != nil {
		return nil, err
	}
	pids, err := a.PIDs(procfs.PIDMax())
	if err != nil {
		return nil, err
	}
	a.PIDLimit = pids.Limit()
	n, err := firstSandbox(ctx, &a)
	if err != nil {
		return nil, err
	}
	files, none, err := watch(ctx, n, a.Files, &a.Scratch, a.Step) // the first checkpoint says if there is no witness
	if err == nil && (none == nil || a.Policy != job.FilesUndo) && a.Covered != nil {
		err = a.Covered(ctx, a.Policy, a.Files)
	}
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	requests, heard, _ := hear(a) // on failure, the program finds out when it asks
	defer func() {
		if err != nil {
			err = errors.Join(err, requests.Close())
		}
	}()
	started, err := startProgram(ctx, n, pid1.Spec{PID: pids.Base, Drawn: true, Path: path, Argv: p.Argv, Env: programEnv(ctx, rankenv.WithTemp(p.Env, a.Temp), heard), Dir: p.Dir}, a.Inherited, a.Stdio[:]...)
	if err != nil {
		return nil, errors.Join(notFound(p.Argv[0], err), n.Close())
	}
	c, err := en.newCarried(n, files, trackScratch(files, &a), started.Inner, started.Outer, a)
	if err = errors.Join(err, started.Pidfd.Close()); err == nil {
		err = c.Signal(unix.SIGCONT)
	}
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	c.requests = requests
	return c, nil
}

// hear listens for the program's checkpoint requests, under a name that is the same for all its runs by
// the batch system, on every node.
func hear(a carry.Around) (r *wishes.Requests, name string, err error) {
	name = fmt.Sprintf("lampause-%x", sha256.Sum256([]byte(a.Step)))
	if r, err = wishes.Hear(name, os.Getuid()); err != nil {
		return nil, "", err
	}
	return r, name, nil
}

// Check implements carry.Engine.
func (Engine) Check(ctx context.Context, images *image.JobDir, e job.Epoch) error {
	err := verifyImage(ctx, images, e)
	if image.IsDamage(err) && images.DropDamagedHelpers(ctx, e, 0) {
		return verifyImage(ctx, images, e)
	}
	return err
}

func verifyImage(ctx context.Context, images *image.JobDir, e job.Epoch) error {
	img, err := images.Open(e, 0)
	if err != nil {
		return err
	}
	return errors.Join(img.BelongsTo(os.Geteuid()), img.Verify(ctx, image.Workers()), img.Close())
}

// Restart implements carry.Engine.
func (en Engine) Restart(ctx context.Context, images *image.JobDir, e job.Epoch, a carry.Around) (_ carry.Program, notes []job.Note, err error) {
	img, err := images.Open(e, 0)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, img.Close()) }()
	n, notes, err := nextSandbox(ctx, &a)
	if err != nil {
		return nil, nil, err
	}
	files, stay, err := rollBackFiles(ctx, n, e, a)
	if err != nil {
		return nil, nil, errors.Join(err, n.Close())
	}
	how := migrate.Config{Files: besideJournal(a.Policy), Undone: files.Undone, Guard: files.Guard, AwaitLocks: job.LocksOutlive} // the last run may have lost its node
	how.OnConflict, how.Exempt, how.Scratch = a.OnConflict, a.Files.Exempt, trackScratch(files, &a)
	how.OldPrograms = a.OldPrograms
	how.Verified = true // by Check
	built, err := Rebuild(ctx, kernel.New(nil), n, img, how, extrasOf(&a))
	if err != nil {
		how.Scratch.Close()
		return nil, nil, errors.Join(err, n.Close())
	}
	root := img.Manifest().Ranks[0]
	c, err := en.newCarried(n, files, how.Scratch, root, built.Processes.PIDs()[root], a)
	if err != nil {
		return nil, nil, errors.Join(err, built.Close(), n.Close())
	}
	stay = append(stay, files.InheritOutside(a.Outside)...)
	c.newest = e
	if c.requests, _, err = hear(a); err != nil {
		stay = append(stay, job.Note{Kind: job.NoteInfo, Text: err.Error()})
	}
	var changed []job.Note
	if _, err = c.scratch.Adopt(ctx, procfs.Root(n.PID()), img, true); err == nil {
		changed, err = c.session.Restore(ctx, built, img.Manifest())
	}
	if err == nil {
		_, err = Release(ctx, c.session)
	}
	if err != nil {
		return nil, nil, errors.Join(err, built.Close(), c.close())
	}
	return c, slices.Concat(notes, stay, changed, c.ListFindings(ctx)), nil
}

// besideJournal returns the policy for the files that no journal restores.
func besideJournal(p job.FilePolicy) job.FilePolicy {
	if p == job.FilesUndo {
		return job.FilesTruncate
	}
	return p
}

// rollBackFiles starts the witness in n, and restores the files to their state at an epoch.
func rollBackFiles(ctx context.Context, n *sandbox.Sandbox, e job.Epoch, a carry.Around) (*undo.Driver, []job.Note, error) {
	files, _, err := watch(ctx, n, a.Files, &a.Scratch, a.Step)
	if err != nil {
		return nil, nil, err
	}
	notes, err := files.RollBack(ctx, undo.Target{Epoch: e, Claim: rand.Text(), OnConflict: a.OnConflict, Exact: a.Exact})
	if err != nil {
		return nil, nil, err
	}
	if err := files.Invalidate(ctx); err != nil {
		notes = append(notes, job.Notef(job.NoteInfo, "old journals of files stay: %v", err))
	}
	return files, notes, nil
}

// newCarried makes the session of a program that does not run yet.
func (en Engine) newCarried(n *sandbox.Sandbox, files *undo.Driver, tracker *scratch.Tracker, inner, pid int, a carry.Around) (*carried, error) {
	c := &carried{ns: n, temp: a.Temp, files: files, scratch: tracker, inner: inner, pid: pid, durable: a.Dirs, preflight: a.Preflight, polled: a.Polled}
	if len(a.Moved) > 0 || a.Script {
		files.Root = procfs.Root(n.PID())
	}
	var given []pause.External
	for i, f := range a.Stdio {
		var st unix.Stat_t
		if err := unix.Fstat(int(f.Fd()), &st); err != nil {
			return nil, err
		}
		// Files that the script opened stay external: the code that knows their other contents restores them.
		// Pipes of output keep their names wherever the program moves them, as by exec 2>&1.
		if kind := st.Mode & unix.S_IFMT; kind == unix.S_IFREG || kind == unix.S_IFIFO && i > 0 {
			given = append(given, pause.External{Name: pause.StdioNames()[i], Dev: st.Dev, Ino: st.Ino})
		}
	}
	inherited, err := inheritedExternals(&a)
	if err != nil {
		return nil, err
	}
	own := []string{a.Temp}
	cfg, err := configure(kernel.New(nil), pid, besideJournal(a.Policy), own, append(given, inherited...), 0, func(found []job.Note) { c.failed.CompareAndSwap(nil, &found) })
	if err != nil {
		return nil, err
	}
	identities := &undo.Identities{Files: files.Files}
	p := &cfg.Pod
	p.Root, p.Temporary, p.Durable, p.Scratch = cmp.Or(files.Root, p.Root), append(p.Temporary, localParents(files.Root, own)...), a.Dirs, tracker
	p.Backing, p.Polled, p.ImagesInMemory, p.Alone = en.Backing, a.Polled, filesys.KindAt(a.Step).InMemory(), true
	p.Streams, p.Identities, p.Times, p.PIDs = p.Streams.Resetting(), identities.Table, identities.Times, n.PIDs
	cfg.Unattended, cfg.Init, cfg.Files, cfg.Journal, cfg.Identities = true, n.PID, files.Files, files, identities.Restore
	cfg.Handlers.Init = n
	c.session = engine.New(cfg)
	c.stop, c.front = runBeside(func(ctx context.Context) { c.session.Run(ctx, warn) }), foreground(pid)
	return c, nil
}

// Wait implements carry.Program. Processes that still read the program's output may finish.
func (c *carried) Wait(ctx context.Context) (unix.WaitStatus, error) {
	status, err := c.ns.Wait(ctx, c.inner)
	if err != nil || status.Signaled() {
		return status, err
	}
	if status == 0 {
		c.scratch.Finish()
	}
	return status, awaitReaders(c.ns.PID(), func(d time.Duration) bool { return wait.Sleep(ctx, d) })
}

// ListFindings implements carry.Watcher.
func (c *carried) ListFindings(ctx context.Context) []job.Note {
	found := undo.ListFindings(ctx, c.files.Witness)
	if failed := c.failed.Load(); failed != nil {
		found = append(found, *failed...)
	}
	return found
}

// WatchLosses implements carry.LossWatcher.
func (c *carried) WatchLosses(ctx context.Context, report func(job.JournalLoss)) {
	undo.WatchLosses(ctx, c.files.Witness, report)
}

// Signal implements carry.Program. Signals that a terminal sends go to the program's whole foreground
// process group.
func (c *carried) Signal(s unix.Signal) error {
	to := c.pid
	switch s {
	case unix.SIGINT, unix.SIGQUIT, unix.SIGTSTP, unix.SIGCONT:
		if group, err := unix.Getpgid(c.pid); err == nil && group == c.pid {
			to = -group
		}
	}
	return signalAll([]int{to}, s)
}

// Asks implements carry.Program.
func (c *carried) Asks() <-chan struct{} { return c.requests.Come() }

// Catches implements carry.Program.
func (c *carried) Catches(s unix.Signal) (bool, error) {
	st, err := procfs.ReadStatus(c.pid)
	if err != nil {
		return false, err
	}
	return st.SigCgt&(1<<(uint(s)-1)) != 0, nil
}

// Close implements carry.Program.
func (c *carried) Close() error {
	c.once.Do(func() {
		c.closed = c.close()
		warnUnrecorded(c.files.Stopped())
	})
	return c.closed
}

// close ends the program. The session is closed first: killed processes cannot finish exiting while it traces them.
func (c *carried) close() error {
	defer c.front()
	c.stop()
	return errors.Join(c.requests.Close(), c.session.Close(), c.ns.Close())
}

// Checkpoint implements carry.Program.
func (c *carried) Checkpoint(ctx context.Context, images *image.JobDir, last bool, h carry.Hooks) (carry.Saved, error) {
	epoch, err := images.Next()
	if err != nil {
		return carry.Saved{}, err
	}
	epoch = max(epoch, c.tried+1, c.newest+1) // one that failed or was removed has left nothing
	begin, written := time.Now(), int64(0)
	k := &Checkpoint{
		PID: c.pid, Epoch: epoch, Kill: last, Patience: wishes.Patience, Preflight: c.preflight && c.newest == 0 && !last, Captured: h.Captured,
		own: []string{c.temp}, durable: c.durable, polled: c.polled, batch: true, oldest: c.newest,
	}
	var stay []string
	k.frozen = func() error { return h.Standing("") } // first, as it completes outputs that the journal may preserve
	k.written = func(w *job.Written) error {
		if h.Outside != nil {
			h.Outside(c.files.Outside())
		}
		written, stay = w.NewBytes, c.warnOutside(w.Stay.Outside)
		return h.Written(k.Epoch, k.Bytes)
	}
	defer func() { c.tried = k.Epoch }()
	if err := k.Take(ctx, c.session, images, image.Options{Direct: true}); err != nil {
		if err = images.ExplainFull(err, "--lam-dir"); k.Preflight && lasting(err) {
			err = carry.PreflightError{Cause: err}
		}
		return carry.Saved{}, errors.Join(err, c.session.Abandon(context.WithoutCancel(ctx), k.Epoch))
	}
	oldest := c.newest // two images are kept
	if c.newest = k.Epoch; last {
		c.vacate(images)
	}
	if err := c.files.Drop(ctx, oldest); err != nil && !last { // with last, its init may be gone
		stay = append(stay, "old journals of files stay: "+err.Error())
	}
	return carry.Saved{
		Notes: slices.Concat(stay, k.Notes), Epoch: k.Epoch, Stall: time.Duration(k.StallMS * float64(time.Millisecond)), Took: time.Since(begin), Bytes: k.Bytes, New: written,
		Rebuilt: k.Rebuilt,
	}, nil
}

// warnOutside names the directories of files that the program writes, and that have no journal.
func (c *carried) warnOutside(paths []string) (notes []string) {
	for _, path := range paths {
		if !job.Within(path, []string{c.temp}) {
			notes = append(notes, fmt.Sprintf("files in %s may not be rolled back if a run is killed, as no journal can be kept there", filepath.Dir(path)))
		}
	}
	slices.Sort(notes)
	return slices.Compact(notes)
}
