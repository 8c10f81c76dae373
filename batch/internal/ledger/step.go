package ledger

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/rerun/replay"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/lease"
	"github.com/lampause/lampause/job"
)

// Step is the program of one call of lam in a batch script.
type Step struct {
	Name   string
	Dir    string
	Record Record

	Number int // among the calls of its job, from 0
	Ledger *Ledger
	lock   *lease.Lease
	Beside []string   // steps that run, and write to the same file
	Notes  []job.Note // from restoring its outputs

	Command   string      // equal for steps that only their order tells apart
	Forgotten bool        // lam itself has removed it
	Called    bool        // in an earlier run
	Begun     bool        // its program has run in one
	Before    job.Program // as Record.Program was then
	BeforeID  string      // and Record.DirID
}

// RecordName is the file of a Record.
const RecordName = "step.json"

// RecordFile returns the path of the record.
func (s *Step) RecordFile() string { return filepath.Join(s.Dir, RecordName) }

// Save writes the record.
func (s *Step) Save() error { return ledgerFormat.Save(s.RecordFile(), &s.Record) }

// Images opens the images of the step.
func (s *Step) Images() (*image.JobDir, error) {
	if s.Record.Cluster {
		return image.OpenJob(filepath.Join(s.Dir, ClusterName), 0) // each cluster has numbers of its own
	}
	return image.OpenJob(s.Dir, ImageJob)
}

// ClusterName is the directory of the images of a program on several nodes.
const ClusterName = "cluster"

// NodesPrefix begins the name of the directory in which the nodes of one run have their images. No later run needs it:
// what is stored has links of its own in ClusterName.
const NodesPrefix = "nodes."

// RemoveNodes removes those directories from that of a step, except the path but.
//
// Expected errors: those of the file system.
func RemoveNodes(step, but string) error {
	all, err := os.ReadDir(step)
	for _, e := range all {
		if path := filepath.Join(step, e.Name()); strings.HasPrefix(e.Name(), NodesPrefix) && path != but {
			err = errors.Join(err, os.RemoveAll(path))
		}
	}
	return err
}

// SetCluster has the step run on several nodes, or on one.
//
// Expected errors: one for users, when there are images of the other kind.
func (s *Step) SetCluster(cluster bool) error {
	if s.Record.Cluster != cluster {
		newest, err := s.Newest()
		if err != nil {
			return err
		}
		if len(newest) > 0 {
			return fmt.Errorf("the checkpoints in %s are of a program on %s: it goes on in a job with as many, or anew without them",
				s.Dir, map[bool]string{true: "several nodes", false: "one node"}[s.Record.Cluster])
		}
		s.Record.Cluster = cluster
	}
	if !cluster {
		return nil
	}
	return os.MkdirAll(filepath.Join(s.Dir, ClusterName), 0o700)
}

// Newest returns the epochs that have a committed image and a mark, the newest first.
func (s *Step) Newest() ([]job.Epoch, error) {
	d, err := s.Images()
	if s.Record.Cluster && errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	all, err := d.Epochs()
	if err = errors.Join(err, d.Close()); err != nil {
		return nil, err
	}
	var out []job.Epoch
	for i := len(all) - 1; i >= 0; i-- {
		if _, marked := s.Record.Marks[all[i].Epoch]; marked && all[i].Committed && len(all[i].Pods) > 0 {
			out = append(out, all[i].Epoch)
		}
	}
	return out, nil
}

// LostImages reports whether the program had a checkpoint, and somebody else has removed all that it had. lam notes
// the epochs that it removes itself.
func (s *Step) LostImages() bool {
	if newest, err := s.Newest(); err != nil || len(newest) > 0 || len(s.Record.Marks) == 0 {
		return false
	}
	d, err := s.Images()
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	defer d.Close() //nolint:errcheck // read only
	next, err := d.Next()
	return err == nil && next <= slices.Max(slices.Collect(maps.Keys(s.Record.Marks)))
}

// Keep removes all images but the newest n, and their marks.
func (s *Step) Keep(n int) error {
	newest, err := s.Newest()
	if err != nil {
		return err
	}
	keep := map[job.Epoch]bool{}
	for _, e := range newest[:min(n, len(newest))] {
		keep[e] = true
	}
	d, err := s.Images()
	if err != nil {
		return err
	}
	all, err := d.Epochs()
	for _, e := range all {
		if !keep[e.Epoch] {
			err = errors.Join(err, d.Remove(e.Epoch))
		}
	}
	maps.DeleteFunc(s.Record.Marks, func(e job.Epoch, _ Mark) bool { return !keep[e] })
	return errors.Join(err, d.Close())
}

// Ended notes how the program ended, and removes its images and temporary files.
func (s *Step) Ended(ctx context.Context, status uint32, at Mark) error {
	if s.Ledger.Job.ID == "" {
		return s.Forget(ctx) // no later run asks for it
	}
	s.Record.Status, s.Record.End, s.Record.EndedIn = &status, at, s.Ledger.Job.Run
	if err := s.Save(); err != nil { // first: without images it would start from scratch
		return err
	}
	_ = s.Record.RemoveJournals() //nolint:errcheck // Sweep tries again, and tells
	return errors.Join(s.Record.RemoveTemp(), host.RemoveAll(RestOf(s.Dir, 1)), host.RemoveAll(RestOf(s.Dir, 2)), s.Save(), s.Keep(0), RemoveNodes(s.Dir, ""))
}

// Forget removes the step, and the directory of its job when no other step is left.
func (s *Step) Forget(ctx context.Context) error {
	s.Forgotten = true
	return s.Ledger.Locked(ctx, func() error {
		if err := s.Record.RemoveJournals(); err != nil { // Sweep tries again
			return errors.Join(err, s.Record.RemoveTemp(), s.Keep(0), s.Save())
		}
		if err := errors.Join(s.Record.RemoveTemp(), os.RemoveAll(s.Dir)); err != nil {
			return err
		}
		left, err := os.ReadDir(s.Ledger.Dir)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(left, func(e fs.DirEntry) bool { return e.IsDir() && e.Name() != outputsName && e.Name() != replayName }) {
			return nil
		}
		if err := errors.Join(replay.Remove(s.ReplayDir()), os.RemoveAll(s.Ledger.Dir)); err != nil {
			return err
		}
		removeIfUnused(filepath.Dir(s.Ledger.Dir))
		return nil
	})
}

// Progress reports whether another program of the job ended in this run: then the next run gets further, even
// if this program starts from scratch.
func (s *Step) Progress() (bool, error) {
	steps, err := filepath.Glob(filepath.Join(s.Ledger.Dir, "*", RecordName))
	for _, path := range steps {
		var r Record
		err = errors.Join(err, ReadJSON(path, &r))
		if r.EndedIn != "" && r.EndedIn == s.Ledger.Job.Run {
			return true, nil
		}
	}
	return false, err
}

// Saved notes that the step goes on in the next run, and names the running steps that
// are not stored yet: another run would end them.
func (s *Step) Saved(ctx context.Context) (others []string, err error) {
	err = s.Ledger.Update(ctx, func(c *Calls) error {
		own := c.Steps[s.Name]
		own.Saved = true
		if c.Steps == nil {
			c.Steps = map[string]Call{}
		}
		c.Steps[s.Name] = own
		others, err = s.Ledger.running(c, func(other Call) bool { return !other.Saved })
		return err
	})
	return others, err
}

// Close releases the lock of the step. It may be called again.
func (s *Step) Close() error {
	if s.lock == nil {
		return nil
	}
	f := s.lock
	s.lock = nil
	return f.Close()
}

// Kept is how many images are kept: the newest, and an older one in case the newest is damaged. They share
// what did not change.
const Kept = 2

// ScriptDir returns the directory of a whole script and its stand-ins.
func (s *Step) ScriptDir() string { return filepath.Join(s.Dir, "files") }

// Apply makes a change to an output, and notes what it has set aside.
func (s *Step) Apply(change aside.Change) (aside.Outcome, error) {
	if s.Ledger != nil && s.Ledger.Job.OutputKey(change.Path) != change.Path { // in the batch system's spool, where nobody else writes or looks
		change.Writer = aside.Job
	}
	key := sha256.Sum256([]byte(s.Dir))
	store := aside.Store{Dir: filepath.Join(filepath.Dir(change.Path), aside.Prefix+hex.EncodeToString(key[:8])), Limit: s.Record.Files.AsideLimit}
	out, err := store.Apply(change)
	if out.Item != nil {
		s.Notes = append(s.Notes, job.Notef(job.NoteInfo, "%s: discarded lines were set aside in %s", change.Path, out.Item.File))
		if !slices.Contains(s.Record.Aside, store.Dir) {
			s.Record.Aside = append(s.Record.Aside, store.Dir)
		}
	}
	return out, err
}

// ReadStep reads the step in a directory, without its lock and its Ledger. A missing record is an empty one.
//
// Expected errors: statefile.ErrNewer; those of the file system.
func ReadStep(dir string) (*Step, error) {
	s := &Step{Dir: dir, Name: filepath.Base(dir)}
	return s, ReadJSON(s.RecordFile(), &s.Record)
}

// Discard removes a step that nobody runs.
//
// Expected errors: statefile.ErrLocked; those of the file system.
func (s *Step) Discard(ctx context.Context) (err error) {
	if s.lock, err = s.takeLease(ctx, nil); err != nil {
		return err
	}
	return errors.Join(s.Forget(ctx), s.Close())
}

// takeLease takes the lease that shows that the step runs. If another process holds it, it calls waiting and waits, or
// fails if that is nil. It always waits for a lease that seems to have run out.
//
// Expected errors: statefile.ErrLocked; those of awaitLock.
func (s *Step) takeLease(ctx context.Context, waiting func()) (*lease.Lease, error) {
	path := filepath.Join(s.Dir, "lock")
	if held, _ := lease.IsHeld(path); held && waiting == nil { // an error comes again
		return nil, fmt.Errorf("%s: %w", path, statefile.ErrLocked)
	}
	var c lease.Claimant
	return awaitLock(ctx, path, waiting, func(path string) (*lease.Lease, error) { return c.Take(path, endOvertaken) })
}

// endOvertaken ends this process as a crash would: its step and its files belong to another run now.
func endOvertaken() {
	fmt.Fprintln(os.Stderr, "lam: another run of this job has taken over, as this one was silent for too long: this one ends")
	_ = unix.Kill(os.Getpid(), unix.SIGKILL)
}

// GetsFurther reports whether another run would get further than this one.
func (s *Step) GetsFurther() (bool, error) {
	if newest, err := s.Newest(); err != nil || len(newest) > 0 || s.Record.Late != nil {
		return err == nil, err
	}
	return s.Progress()
}

// Failed notes the failure of the program, and keeps its images.
func (s *Step) Failed(f Failure) error {
	r := &s.Record
	r.Failure, r.Returned, r.Runs[len(r.Runs)-1].Failed = &f, true, !f.Cancelled
	return errors.Join(s.Save(), r.RemoveTemp())
}

// NoteNotRequeued stores Record.NotRequeued and the runs. Nothing else is saved, as a refused run changes nothing.
func (s *Step) NoteNotRequeued(why string) {
	s.Record.NotRequeued = why
	if stored, err := ReadStep(s.Dir); s.lock != nil && err == nil && len(stored.Record.Runs) > 0 {
		stored.Record.NotRequeued, stored.Record.Runs = why, s.Record.Runs
		_ = stored.Save() // the log has the reason, too
	}
}
