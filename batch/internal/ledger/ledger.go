package ledger

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/files/lease"
	"github.com/lampause/lampause/job"
)

// ImageJob is the job number in the images of programs without a cluster.
const ImageJob job.ID = 1

// Ledger is what a batch job leaves for its next run, below a directory that
// outlives the node:
//
//	DIR/JOB/calls.json      which calls of lam this run made so far
//	DIR/JOB/lock            held while calls.json or an output's copy changes
//	DIR/JOB/outputs/        copies of outputs that the next run may find cut
//	DIR/JOB/.replay/        the history of the job's files (package replay); in STEP outside of a batch system
//	DIR/JOB/STEP/step.json  the program of one call: its runs, and its end
//	DIR/JOB/STEP/lock       leased while it runs, wherever that is
//	DIR/JOB/STEP/order.*    an Order of its owner, or the reply
//	DIR/JOB/STEP/heir       held while somebody attends it in the place of its script
//	DIR/JOB/STEP/rest.N     what it printed after its newest mark, if it ended without its script
//	DIR/JOB/STEP/EPOCH/     images, as in every directory of a job (package image)
//	DIR/JOB/STEP/cluster/   in their place, for a job on several nodes: what a cluster stores
//	DIR/JOB/STEP/nodes.ID/  the image stores of a run's nodes, unless those are on their disks
type Ledger struct {
	Dir string
	Job system.Job

	Displaced string // where Open has moved the ledger of an earlier job with the same number

	calls atomic.Pointer[[]byte] // calls.json as in the Backup
}

// noJob names the directory of programs that run outside of any job.
const noJob = "no-job"

// Open opens the directory of the job below dir, making it if needed.
//
// Expected errors: statefile.ErrNewer, and nothing was changed; those of the file system.
func Open(ctx context.Context, dir string, j system.Job) (*Ledger, error) {
	name := j.ID
	if name == "" {
		name = noJob
	}
	l := &Ledger{Dir: filepath.Join(dir, name), Job: j}
	if err := checkVersions(l.Dir); err != nil {
		return nil, err
	}
	return l, l.Update(ctx, func(c *Calls) (err error) {
		own := system.PlainName(j.Own())
		if j.Heir != "" || j.Named {
			if c.Heir = cmp.Or(j.Heir, c.Heir); !j.Is(c.Jobs[own], c.Run) { // an earlier job of the chain had its number
				delete(c.Jobs, own)
			}
		} else if j.ID != "" && !j.Is(c.Jobs[own], c.Run) {
			*c, err = Calls{}, l.displace()
		}
		if j.ID != "" {
			c.AddJob(own, j.Identity)
		}
		return err
	})
}

// Names in the directory of a job.
const (
	outputsName = "outputs"
	CallsName   = "calls.json"
)

// Resolve returns the job to work as: j as the heir of another job, if that job left programs to continue;
// otherwise j on its own.
//
// Expected errors: one when a third job goes on with them already.
func Resolve(ctx context.Context, dir string, j system.Job, s system.System, say func(string)) (system.Job, error) {
	if j.Heir == "" {
		return chooseName(ctx, dir, j, s)
	}
	if j.Chained {
		return j, nil
	}
	own := j
	own.ID, own.Heir = j.Heir, ""
	own, err := chooseName(ctx, dir, own, s)
	var settled, c Calls
	if err = cmp.Or(err, ReadJSON(filepath.Join(dir, own.ID, CallsName), &settled)); err != nil || settled.Run != "" && own.Is(settled.Jobs[j.Heir], settled.Run) {
		return own, err
	}
	if err := ReadJSON(filepath.Join(dir, j.ID, CallsName), &c); err != nil || c.Heir == j.Heir {
		return j, err
	}
	steps, err := listJob(dir, j.ID)
	if err != nil {
		return j, err
	}
	if !slices.ContainsFunc(steps, func(one Stored) bool { return one.State != StateEnded }) {
		if own.ID != "job-"+j.ID { // else the variable is all that names this one
			say(fmt.Sprintf("%s=%s: nothing is stored of that job, so this one begins anew", system.JobVariable, j.ID))
		}
		return own, nil
	}
	if c.Heir == "" {
		return j, nil
	}
	if status, _ := s.Query(ctx, c.Identity(c.Heir)); !status.Ended { // silence is no end
		return j, fmt.Errorf("%s=%s: job %s goes on with it already (a job of its own has no such variable)", system.JobVariable, j.ID, c.Heir)
	}
	return j, nil
}

// make makes the directory of the job.
func (l *Ledger) make() error {
	if err := os.MkdirAll(filepath.Join(l.Dir, outputsName), 0o700); err != nil {
		return fmt.Errorf("directory for checkpoints: %w", err)
	}
	host.GitIgnore(l.Dir) // its parent may be the user's
	return nil
}

// Locked calls do while no other call of the job changes the directory. A call that
// ends may remove the directory before that; it is made again.
func (l *Ledger) Locked(ctx context.Context, do func() error) (err error) {
	ctx, cancel := wait.WithTimeout(ctx, lockLimit)
	defer cancel()
	for {
		if err := l.make(); err != nil {
			return err
		}
		f, err := awaitLock(ctx, filepath.Join(l.Dir, "lock"), nil, statefile.Lock)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		return errors.Join(do(), f.Close())
	}
}

// lockLimit bounds the wait for other calls, which may copy outputs meanwhile.
const lockLimit = 5 * time.Minute

// Update changes calls.json under the lock of the job.
func (l *Ledger) Update(ctx context.Context, change func(*Calls) error) error {
	return l.Locked(ctx, func() error {
		path := filepath.Join(l.Dir, CallsName)
		var c Calls
		if err := ReadJSON(path, &c); err != nil {
			return err
		}
		if saved := l.calls.Load(); c.Run == "" && saved != nil { // it was removed while the step runs
			_ = json.Unmarshal(*saved, &c) // it has been read before
		}
		if err := change(&c); err != nil {
			return err
		}
		c.Run = l.Job.Run
		return ledgerFormat.Save(path, &c)
	})
}

// Claim finds the step of this call of lam, and takes its lock. The n-th call of a
// command is the same step in every run; a name takes the place of the command. into
// is the file that only this call writes to. waiting is called with the place where the step still
// runs.
//
// Expected errors: ctx's; those of the file system.
func (l *Ledger) Claim(ctx context.Context, name string, p job.Program, into string, waiting func(string)) (*Step, error) {
	if name = system.FileName(name); name != "" {
		into = "" // the name is enough
	} else {
		name = commandName(p)
	}
	if name == outputsName {
		name += "-"
	}
	s := &Step{Name: name, Dir: filepath.Join(l.Dir, name), Ledger: l, Command: name + " " + into}
	if l.Job.ID != "" { // else every call is a run of its own
		if err := l.Update(ctx, func(c *Calls) (err error) {
			if c.Stopped != "" && c.Stopped == l.Job.Run {
				return Refusal{Err: errors.New("an earlier call of this run was refused")}
			}
			s.Name, err = c.step(name, l.Job.Run, into, func(step string) bool {
				var r Record
				return ReadJSON(filepath.Join(l.Dir, step, RecordName), &r) == nil && (r.Status != nil || len(r.Runs) == 0)
			})
			if err != nil {
				return err
			}
			s.Dir = filepath.Join(l.Dir, s.Name)
			if into != "" {
				s.Beside, err = l.running(c, func(other Call) bool { return other.Into == into })
			}
			if c.Steps == nil {
				c.Steps = map[string]Call{}
			}
			_, s.Called = c.Steps[s.Name]
			s.Number = c.number(s.Name)
			c.Steps[s.Name] = Call{Run: l.Job.Run, Into: into}
			return err
		}); err != nil {
			return nil, err
		}
	}
	for s.lock == nil {
		if err := os.MkdirAll(s.Dir, 0o700); err != nil {
			return nil, err
		}
		var err error
		s.lock, err = s.takeLease(ctx, func() {
			var r Record
			where := "elsewhere"
			if ReadJSON(s.RecordFile(), &r) == nil && len(r.Runs) > 0 {
				where = "on " + r.Runs[len(r.Runs)-1].Node
			}
			waiting(where)
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the last holder has ended and removed it
			return nil, err
		}
	}
	if err := ReadJSON(s.RecordFile(), &s.Record); err != nil {
		return nil, errors.Join(err, s.lock.Close())
	}
	dropOrders(s.Dir)
	s.Begun, s.Before, s.BeforeID = len(s.Record.Runs) > 0, s.Record.Program, s.Record.DirID
	p.Env = nil
	s.Record.Program = p
	return s, nil
}

// running names the steps of this run that have not ended and whose last call
// satisfies which.
func (l *Ledger) running(c *Calls, which func(Call) bool) (names []string, err error) {
	for name, last := range c.Steps {
		if last.Run != l.Job.Run || !which(last) {
			continue
		}
		locked, lerr := lease.IsHeld(filepath.Join(l.Dir, name, "lock"))
		if err = errors.Join(err, lerr); locked {
			names = append(names, name)
		}
	}
	return names, err
}

// commandName makes a name of a command: equal ones have equal names.
func commandName(p job.Program) string {
	h := sha256.New()
	fmt.Fprintf(h, "%q %q", p.Dir, p.Argv)
	return system.FileName(filepath.Base(p.Argv[0])) + "-" + hex.EncodeToString(h.Sum(nil)[:4])
}

// replayName is the history in the directory of a job. No step's name begins with a dot.
const replayName = ".replay"

// ReplayDir returns the directory of package replay. Outside of a batch system, steps have nothing in common.
func (s *Step) ReplayDir() string {
	if s.Ledger.Job.ID == "" {
		return filepath.Join(host.Resolved(s.Ledger.Dir), s.Name, replayName)
	}
	return filepath.Join(host.Resolved(s.Ledger.Dir), replayName)
}

// Neighbours returns the working directories of some other jobs that have been active since a time.
func (l *Ledger) Neighbours(since time.Time) (dirs []string) {
	const enough = 20
	top := filepath.Dir(l.Dir)
	jobs, _ := os.ReadDir(top) // users may share it
	for _, j := range slices.Backward(jobs) {
		info, err := os.Stat(filepath.Join(top, j.Name(), CallsName))
		if err != nil || j.Name() == filepath.Base(l.Dir) {
			continue
		}
		steps, _ := listJob(top, j.Name()) // it may be of a newer release
		for _, s := range steps {
			if s.State == StateRuns || info.ModTime().After(since) {
				dirs = append(dirs, host.Resolved(s.Program.Dir))
			}
		}
		if len(dirs) >= enough {
			break
		}
	}
	return dirs
}
