package solo

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/engine/checkpoint"
	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/mpi/rankenv"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/scratch"
	"github.com/lampause/lampause/process/wishes"
)

// Engine runs programs for package carry.
type Engine struct {
	Backing pause.Backing // as in pause.Config
}

// carried is a program that runs under lam, with the pod that takes all its checkpoints.
type carried struct {
	ns         *sandbox.Sandbox
	inner, pid int
	pod        *pause.Pod
	files      *undo.Driver
	identities undo.Identities
	scratch    *scratch.Tracker
	temp       string    // belongs to the images
	newest     job.Epoch // that a run may resume from
	changed    []string  // as in job.StartDir
	given      []pause.External
	durable    []string // as in pause.Config
	polled     job.PolledLimit
	checker    checkpoint.Checker
	buffer     buffer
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
	n, err := firstSandbox(ctx, &a)
	if err != nil {
		return nil, err
	}
	var changed []string
	if a.StartDir != nil {
		changed = a.StartDir.Changed
	}
	files, none, err := watch(ctx, n, a.Files, &a.Scratch, changed...) // the first checkpoint says if there is no witness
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
	started, err := startProgram(ctx, n, pid1.Spec{PID: pids.Base, Path: path, Argv: p.Argv, Env: programEnv(rankenv.WithTemp(p.Env, a.Temp), heard), Dir: p.Dir}, a.Inherited, a.Stdio[:]...)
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
	c.requests, c.changed = requests, changed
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
	c, err := en.newCarried(n, files, how.Scratch, root, built.PIDs()[root], a)
	stay = append(stay, files.InheritOutside(a.Outside)...)
	requests, _, deaf := hear(a)
	if deaf != nil {
		stay = append(stay, job.Note{Kind: job.NoteInfo, Text: deaf.Error()})
	}
	if err == nil {
		_, err = c.scratch.Adopt(ctx, procfs.Root(n.PID()), img, true)
	}
	pod := undo.Frozen{Init: n.PID(), Processes: built.Processes.Frozen()}
	if err == nil {
		err = files.StopWritesAgain(ctx, pod)
	}
	var renumbered []job.Note
	if err == nil {
		renumbered, err = c.identities.Restore(ctx, pod, undo.Return{Record: img.Manifest().Identities, Epoch: e, Rebuilt: true})
	}
	var late []string
	if err == nil {
		c.requests, c.newest = requests, e
		late, err = built.Release(ctx)
	}
	if err = errors.Join(err, built.Close()); err != nil {
		return nil, nil, errors.Join(err, requests.Close(), n.Close())
	}
	return c, slices.Concat(notes, stay, renumbered, built.Notes(), job.Notes(job.NoteCallback, late...)), nil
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
	files, _, err := watch(ctx, n, a.Files, &a.Scratch)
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

// newCarried makes the pod of a program that does not run yet.
func (en Engine) newCarried(n *sandbox.Sandbox, files *undo.Driver, tracker *scratch.Tracker, inner, pid int, a carry.Around) (*carried, error) {
	c := &carried{ns: n, temp: a.Temp, files: files, scratch: tracker, inner: inner, pid: pid, durable: a.Dirs, preflight: a.Preflight, polled: a.Polled}
	c.buffer.backing, c.buffer.imagesInMemory = en.Backing, filesys.KindAt(a.Step).InMemory()
	c.identities = undo.Identities{Files: files.Files, Witness: n.Files}
	if len(a.Moved) > 0 || a.Script {
		files.Root = procfs.Root(n.PID())
	}
	for i, f := range a.Stdio {
		var st unix.Stat_t
		if err := unix.Fstat(int(f.Fd()), &st); err != nil {
			return nil, err
		}
		// Files that the script opened stay external: the code that knows their other contents restores them.
		// Pipes of output keep their names wherever the program moves them, as by exec 2>&1.
		if kind := st.Mode & unix.S_IFMT; kind == unix.S_IFREG || kind == unix.S_IFIFO && i > 0 {
			c.given = append(c.given, pause.External{Name: pause.StdioNames()[i], Dev: st.Dev, Ino: st.Ino})
		}
	}
	inherited, err := inheritedExternals(&a)
	if err != nil {
		return nil, err
	}
	c.given = append(c.given, inherited...)
	if c.pod, err = NewPod(kernel.New(nil), pid, string(besideJournal(a.Policy)), c.outsiders(), a.Temp); err != nil {
		return nil, err
	}
	c.buffer.watch(c.pod)
	c.front = foreground(pid)
	return c, nil
}

func (c *carried) outsiders() Outsiders {
	return Outsiders{
		given: c.given, unattended: true, durable: c.durable, root: c.files.Root, scratch: c.scratch, polled: c.polled, journal: c.files.Files,
		identities: c.identities.Table, pids: c.ns.PIDs, buffer: &c.buffer,
	}
}

// Wait implements carry.Program. Processes that still read the program's output may finish.
func (c *carried) Wait(ctx context.Context) (unix.WaitStatus, error) {
	defer watchGPUs(ctx, c.ns.PID())()
	status, err := c.ns.Wait(ctx, c.inner)
	if err != nil || status.Signaled() {
		return status, err
	}
	if status == 0 {
		c.scratch.Finish()
	}
	return status, awaitReaders(c.ns.PID(), func(d time.Duration) bool { return wait.Sleep(ctx, d) })
}

// ChangedReads implements carry.Watcher.
func (c *carried) ChangedReads(ctx context.Context) []job.Note {
	return undo.ChangedReads(ctx, c.files.Witness, c.changed)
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

// Close implements carry.Program. The pod is closed first: killed processes cannot finish exiting while
// it traces them.
func (c *carried) Close() error {
	c.once.Do(func() {
		c.buffer.stop()
		c.closed = errors.Join(c.requests.Close(), c.pod.Close(), c.ns.Close())
		c.front()
		warnUnrecorded(c.files.Stopped())
	})
	return c.closed
}

// Checkpoint implements carry.Program.
func (c *carried) Checkpoint(ctx context.Context, images *image.JobDir, last bool, h carry.Hooks) (carry.Saved, error) {
	epoch, err := images.Next()
	if err != nil {
		return carry.Saved{}, err
	}
	epoch = max(epoch, c.tried+1, c.newest+1) // one that failed or was removed has left nothing
	begin, written := time.Now(), int64(0)
	k := &Checkpoint{PID: c.pid, Epoch: epoch, Kill: last, Patience: wishes.Patience, own: []string{c.temp}, checker: &c.checker}
	k.Preflight = c.preflight && c.newest == 0 && !last
	var stay []string
	var writers []witness.Writer
	k.frozen = func(ctx context.Context) (err error) {
		if writers, err = checkpoint.Writers(c.pod.Writers()); err != nil {
			return err
		}
		return c.files.StopWrites(ctx, undo.Frozen{Init: c.ns.PID(), Processes: pause.Frozen(c.pod)}, writers)
	}
	k.Standing = func() error {
		err := h.Standing("")
		if err == nil {
			stay, err = c.beginFiles(ctx, k.Epoch, writers)
		}
		if h.Outside != nil {
			h.Outside(c.files.Outside())
		}
		return err
	}
	k.written = func(w *job.Written) error {
		written = w.NewBytes
		return h.Written(k.Epoch, k.Bytes)
	}
	defer func() { c.tried = k.Epoch }()
	if err := k.Take(ctx, c.pod, images, c.outsiders(), image.Options{Direct: true}); err != nil {
		if err = images.ExplainFull(err, "--lam-dir"); k.Preflight && lasting(err) {
			err = carry.PreflightError{Cause: err}
		}
		return carry.Saved{}, errors.Join(err, c.pod.Abandon(context.WithoutCancel(ctx), k.Epoch))
	}
	oldest := c.newest // two images are kept
	if c.newest = k.Epoch; last {
		c.vacate(images)
	}
	if err := c.files.Drop(ctx, oldest); err != nil && !last { // with last, its init may be gone
		stay = append(stay, "old journals of files stay: "+err.Error())
	}
	return carry.Saved{
		Notes: slices.Concat(stay, k.Notes, c.scratch.Warnings()), Epoch: k.Epoch, Stall: time.Duration(k.StallMS * float64(time.Millisecond)), Took: time.Since(begin), Bytes: k.Bytes, New: written,
		Rebuilt: k.Rebuilt,
	}, nil
}

// beginFiles starts the journal of epoch e while the program is frozen, and lists what a restart from the
// epoch will not restore.
func (c *carried) beginFiles(ctx context.Context, e job.Epoch, writers []witness.Writer) ([]string, error) {
	stay, err := c.files.Begin(ctx, e, c.newest, writers)
	for _, path := range stay.Outside {
		if !job.Within(path, []string{c.temp}) {
			stay.Notes = append(stay.Notes, fmt.Sprintf("files in %s may not be rolled back if a run is killed, as no journal can be kept there", filepath.Dir(path)))
		}
	}
	slices.Sort(stay.Notes)
	return slices.Compact(stay.Notes), err
}
