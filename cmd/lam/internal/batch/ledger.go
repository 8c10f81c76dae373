package batch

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
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch/replay"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/host/statefile"
	"github.com/lampause/lampause/internal/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// ImageJob is the job number in the images of programs without a cluster.
const ImageJob job.ID = 1

// Ledger is what a batch job leaves for its next run, below a directory that
// outlives the node:
//
//	DIR/JOB/calls.json      which calls of lam this run made so far
//	DIR/JOB/lock            held while calls.json or an output's copy changes
//	DIR/JOB/outputs/        copies of outputs that the next run may find cut
//	DIR/JOB/.replay/        the history of the job's files (package replay)
//	DIR/JOB/STEP/step.json  the program of one call: its runs, and its end
//	DIR/JOB/STEP/lock       held while it runs, wherever that is
//	DIR/JOB/STEP/heir       held while somebody attends it in the place of its script
//	DIR/JOB/STEP/rest.N     what it printed after its newest mark, if it ended without its script
//	DIR/JOB/STEP/EPOCH/     images, as in every directory of a job (package image)
//	DIR/JOB/STEP/cluster/   in their place, for a job on several nodes: what a cluster stores
type Ledger struct {
	dir string
	job Job
}

// calls is what the runs of a job did so far.
type calls struct {
	Run     string            `json:"run"`             // the last one
	Steps   map[string]call   `json:"steps"`           // by name
	Heir    string            `json:"heir"`            // job that goes on with this one; "" for itself
	Outputs map[string]output `json:"outputs"`         // by path
	Order   []string          `json:"order,omitempty"` // the steps, as they were first called; see isOld

	Writers map[string]map[string]writer `json:"writers,omitempty"` // by the path of an output, and by step
	Stopped string                       `json:"stopped,omitempty"` // the last run whose script a call has ended

	Submitter string `json:"submitter,omitempty"` // the last run that has submitted a successor job
}

// call is the last call of a step.
type call struct {
	Run   string `json:"run"`   // in which the call was made
	Into  string `json:"into"`  // file of its own that the output goes to; "" for none
	Saved bool   `json:"saved"` // the step goes on in the next run
}

// step returns the step that a call belongs to: the n-th call of a command is the
// same step in every run. Scripts may leave out calls whose results exist, so a call
// whose output goes to a file of its own is matched by that file as well.
//
// Expected errors: one when no call had the file, and a program of that command is
// stored: this may be that program with a file name that changes from run to run, or
// a new one.
func (c *calls) step(name, run, into string, ended func(step string) bool) (string, error) {
	stored := ""
	for n, step := 1, name; ; step = name + "." + strconv.Itoa(n) {
		last, known := c.Steps[step]
		switch {
		case !known && stored != "":
			return "", Refusal{fmt.Errorf("a program of this command is stored that wrote to %s, and none that wrote to %s: say --lam-name=%s if it is this one, and give calls that differ a name each",
				c.Steps[stored].Into, into, stored)}
		case !known, last.Run != run && last.Into == into:
			return step, nil
		case last.Run != run && into != "" && last.Into != "" && !ended(step):
			stored = step
		}
		n++
	}
}

// Step is the program of one call of lam in a batch script.
type Step struct {
	Name   string
	Dir    string
	Record Record

	number int // among the calls of its job, from 0
	ledger *Ledger
	lock   *os.File
	beside []string   // steps that run, and write to the same file
	notes  []job.Note // from restoring its outputs

	command  string      // equal for steps that only their order tells apart
	called   bool        // in an earlier run
	begun    bool        // its program has run in one
	before   job.Program // as Record.Program was then
	beforeID string      // and Record.DirID
}

// Record is what is known of a step.
type Record struct {
	Program job.Program        `json:"program"` // without its environment, which is private
	Status  *uint32            `json:"status"`  // wait status; null until it has ended
	Start   map[string]int64   `json:"start"`   // where its outputs were when it began, by path
	End     Mark               `json:"end"`
	Temp    string             `json:"temp"`           // its TMPDIR, the same on every node
	Files   journal.Config     `json:"files"`          // that are rolled back with it
	Left    []journal.Config   `json:"left,omitempty"` // journals that are still to be removed
	Runs    []Run              `json:"runs"`
	Rescued int                `json:"rescued,omitempty"`  // runs since the last checkpoint that ended before their time
	EndedIn string             `json:"ended_in,omitempty"` // run
	Unfit   []string           `json:"unfit,omitempty"`    // nodes where it could not go on, since the last run
	Marks   map[job.Epoch]Mark `json:"marks"`              // what belongs to each image
	Cluster bool               `json:"cluster,omitempty"`  // as in Config
	Late    *Late              `json:"late,omitempty"`     // nil unless it has ended without its script

	TempAt  string  `json:"temp_at,omitempty"` // where Temp really is in the last run, if not at that path
	Scratch Scratch `json:"scratch,omitzero"`

	Findings []job.Note `json:"findings,omitempty"` // of all its restarts, for job.Verdict
	Aside    []string   `json:"aside,omitempty"`    // stores of data that was set aside; they outlive Files

	ReaderLogs map[string]ReaderLog `json:"reader_logs,omitempty"` // by "FD:PATH"

	Updated map[int]*InputFile `json:"updated,omitempty"` // inherited files that are open for update, when its last run began

	StartFiles []job.StartFile `json:"start_files,omitempty"` // its code and inputs when it started
	StartDir   *job.StartDir   `json:"start_dir,omitempty"`   // its working directory then
	StartInput *InputFile      `json:"start_input,omitempty"` // and its standard input
	DirID      string          `json:"dir_id,omitempty"`      // identifies Program.Dir under any name
	Stored     string          `json:"stored,omitempty"`      // where this record was in the last run

	Call     string `json:"call,omitempty"`     // shell.Fingerprint of the command in the script
	Notice   string `json:"notice,omitempty"`   // see postNotice
	Returned bool   `json:"returned,omitempty"` // the script went on although the program had not finished
}

// Run is one run of a step.
type Run struct {
	Node  string    `json:"node"`
	Began time.Time `json:"began"` // for people only
	From  job.Epoch `json:"from"`  // image that it went on from; 0 for none
}

// noJob names the directory of programs that run outside of any job.
const noJob = "no-job"

// OpenLedger opens the directory of the job below dir, making it if needed.
//
// Expected errors: statefile.ErrNewer, and nothing was changed; those of the file system.
func OpenLedger(ctx context.Context, dir string, j Job) (*Ledger, error) {
	name := j.ID
	if name == "" {
		name = noJob
	}
	l := &Ledger{dir: filepath.Join(dir, name), job: j}
	if err := checkVersions(l.dir); err != nil {
		return nil, err
	}
	return l, l.update(ctx, func(c *calls) error {
		if j.Heir != "" {
			c.Heir = j.Heir
			return nil
		}
		if !j.First || c.Run == "" || c.Run == j.Run {
			return nil
		}
		// Job numbers repeat when a batch system is set up anew: what is here belongs
		// to another job, and is moved aside, not removed.
		old, err := os.MkdirTemp(dir, name+".old-")
		if err == nil {
			err = unix.Rename(l.dir, old) // over the empty directory
		}
		*c = calls{}
		return errors.Join(err, l.make())
	})
}

// Names in the directory of a job.
const (
	outputsName = "outputs"
	callsName   = "calls.json"
)

// settled returns the job to work as: j as the heir of another job, if that job left programs to continue;
// otherwise j on its own.
//
// Expected errors: one when a third job goes on with them already.
func settled(ctx context.Context, dir string, j Job, s System, say func(string)) (Job, error) {
	if j.Heir == "" || j.chained {
		return j, nil
	}
	own := j
	own.ID, own.Heir = j.Heir, ""
	if _, err := os.Stat(filepath.Join(dir, own.ID)); err == nil {
		return own, nil // it was settled before
	}
	var c calls
	if err := readJSON(filepath.Join(dir, j.ID, callsName), &c); err != nil || c.Heir == j.Heir {
		return j, err
	}
	steps, err := listJob(dir, j.ID)
	if err != nil {
		return j, err
	}
	if !slices.ContainsFunc(steps, func(one Stored) bool { return one.State != StateEnded }) {
		if own.ID != "job-"+j.ID { // else the variable is all that names this one
			say(fmt.Sprintf("%s=%s: nothing is stored of that job, so this one begins anew", jobVariable, j.ID))
		}
		return own, nil
	}
	if c.Heir != "" && !s.Over(ctx, c.Heir) {
		return j, fmt.Errorf("%s=%s: job %s goes on with it already (a job of its own has no such variable)", jobVariable, j.ID, c.Heir)
	}
	return j, nil
}

// make makes the directory of the job.
func (l *Ledger) make() error {
	if err := os.MkdirAll(filepath.Join(l.dir, outputsName), 0o700); err != nil {
		return fmt.Errorf("directory for checkpoints: %w", err)
	}
	return nil
}

// locked calls do while no other call of the job changes the directory. A call that
// ends may remove the directory before that; it is made again.
func (l *Ledger) locked(ctx context.Context, do func() error) (err error) {
	ctx, cancel := wait.WithTimeout(ctx, lockLimit)
	defer cancel()
	for {
		if err := l.make(); err != nil {
			return err
		}
		f, err := lockFile(ctx, filepath.Join(l.dir, "lock"), nil)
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

// update changes calls.json under the lock of the job.
func (l *Ledger) update(ctx context.Context, change func(*calls) error) error {
	return l.locked(ctx, func() error {
		path := filepath.Join(l.dir, callsName)
		var c calls
		if err := readJSON(path, &c); err != nil {
			return err
		}
		if err := change(&c); err != nil {
			return err
		}
		c.Run = l.job.Run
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
	if name = fileName(name); name != "" {
		into = "" // the name is enough
	} else {
		name = commandName(p)
	}
	if name == outputsName {
		name += "-"
	}
	s := &Step{Name: name, Dir: filepath.Join(l.dir, name), ledger: l, command: name + " " + into}
	if l.job.ID != "" { // else every call is a run of its own
		if err := l.update(ctx, func(c *calls) (err error) {
			if c.Stopped != "" && c.Stopped == l.job.Run {
				return Refusal{errors.New("an earlier call of this run was refused")}
			}
			s.Name, err = c.step(name, l.job.Run, into, func(step string) bool {
				var r Record
				return readJSON(filepath.Join(l.dir, step, recordName), &r) == nil && (r.Status != nil || len(r.Runs) == 0)
			})
			if err != nil {
				return err
			}
			s.Dir = filepath.Join(l.dir, s.Name)
			if into != "" {
				s.beside, err = l.running(c, func(other call) bool { return other.Into == into })
			}
			if c.Steps == nil {
				c.Steps = map[string]call{}
			}
			_, s.called = c.Steps[s.Name]
			s.number = c.number(s.Name)
			c.Steps[s.Name] = call{Run: l.job.Run, Into: into}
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
		s.lock, err = lockFile(ctx, filepath.Join(s.Dir, "lock"), func() {
			var r Record
			where := "elsewhere"
			if readJSON(s.recordFile(), &r) == nil && len(r.Runs) > 0 {
				where = "on " + r.Runs[len(r.Runs)-1].Node
			}
			waiting(where)
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the last holder has ended and removed it
			return nil, err
		}
	}
	if err := readJSON(s.recordFile(), &s.Record); err != nil {
		return nil, errors.Join(err, s.lock.Close())
	}
	s.begun, s.before, s.beforeID = len(s.Record.Runs) > 0, s.Record.Program, s.Record.DirID
	p.Env = nil
	s.Record.Program = p
	return s, nil
}

// running names the steps of this run that have not ended and whose last call
// satisfies which.
func (l *Ledger) running(c *calls, which func(call) bool) (names []string, err error) {
	for name, last := range c.Steps {
		if last.Run != l.job.Run || !which(last) {
			continue
		}
		locked, lerr := statefile.IsLocked(filepath.Join(l.dir, name, "lock"))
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
	return fileName(filepath.Base(p.Argv[0])) + "-" + hex.EncodeToString(h.Sum(nil)[:4])
}

const recordName = "step.json"

func (s *Step) recordFile() string { return filepath.Join(s.Dir, recordName) }

// Save writes the record.
func (s *Step) Save() error { return ledgerFormat.Save(s.recordFile(), &s.Record) }

// Images opens the images of the step.
func (s *Step) Images() (*image.JobDir, error) {
	if s.Record.Cluster {
		return image.OpenJob(filepath.Join(s.Dir, clusterName), 0) // each cluster has numbers of its own
	}
	return image.OpenJob(s.Dir, ImageJob)
}

const clusterName = "cluster"

// suit has the step run on several nodes, or on one.
//
// Expected errors: one for users, when there are images of the other kind.
func (s *Step) suit(cluster bool) error {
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
	return os.MkdirAll(filepath.Join(s.Dir, clusterName), 0o700)
}

// Newest returns the epochs that have a committed image and a mark, the newest first.
func (s *Step) Newest() ([]job.Epoch, error) {
	d, err := s.Images()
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
	if s.ledger.job.ID == "" {
		return s.Forget(ctx) // no later run asks for it
	}
	s.Record.Status, s.Record.End, s.Record.EndedIn = &status, at, s.ledger.job.Run
	if err := s.Save(); err != nil { // first: without images it would start from scratch
		return err
	}
	_ = s.Record.final() //nolint:errcheck // Sweep tries again, and tells
	return errors.Join(s.Record.removeTemp(), removeAll(restOf(s.Dir, 1)), removeAll(restOf(s.Dir, 2)), s.Save(), s.Keep(0))
}

// Forget removes the step, and the directory of its job when no other step is left.
func (s *Step) Forget(ctx context.Context) error {
	return s.ledger.locked(ctx, func() error {
		if err := s.Record.final(); err != nil { // Sweep tries again
			return errors.Join(err, s.Record.removeTemp(), s.Keep(0), s.Save())
		}
		if err := errors.Join(s.Record.removeTemp(), os.RemoveAll(s.Dir)); err != nil {
			return err
		}
		left, err := os.ReadDir(s.ledger.dir)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(left, func(e fs.DirEntry) bool { return e.IsDir() && e.Name() != outputsName && e.Name() != replayName }) {
			return nil
		}
		if err := errors.Join(replay.Remove(s.ledger.replayDir()), os.RemoveAll(s.ledger.dir)); err != nil {
			return err
		}
		removeIfUnused(filepath.Dir(s.ledger.dir))
		return nil
	})
}

// progress reports whether another program of the job ended in this run: then the next run gets further, even
// if this program starts from scratch.
func (s *Step) progress() (bool, error) {
	steps, err := filepath.Glob(filepath.Join(s.ledger.dir, "*", recordName))
	for _, path := range steps {
		var r Record
		err = errors.Join(err, readJSON(path, &r))
		if r.EndedIn != "" && r.EndedIn == s.ledger.job.Run {
			return true, nil
		}
	}
	return false, err
}

// Saved notes that the step goes on in the next run, and names the running steps that
// are not stored yet: another run would end them.
func (s *Step) Saved(ctx context.Context) (others []string, err error) {
	err = s.ledger.update(ctx, func(c *calls) error {
		own := c.Steps[s.Name]
		own.Saved = true
		if c.Steps == nil {
			c.Steps = map[string]call{}
		}
		c.Steps[s.Name] = own
		others, err = s.ledger.running(c, func(other call) bool { return !other.Saved })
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
