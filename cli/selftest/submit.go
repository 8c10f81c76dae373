package selftest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"
	"time"

	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/lamd/doctor"
	"github.com/lampause/lampause/mpi/trips"
)

const (
	// DefaultQueueLimit bounds lam doctor --submit, which mostly waits in the queue.
	DefaultQueueLimit = 24 * time.Hour
	// removeLimit bounds the wait for cancelled jobs to leave the queue.
	removeLimit = 3 * time.Minute
	// megabytesPerNode is enough to time a file system, and fits the default memory of a job with one CPU.
	megabytesPerNode = 256
	// leastForSpare is the number of nodes from which a majority outlives the loss of one.
	leastForSpare = 3
)

// ServeSubmit is Serve for test jobs in a batch system. It tells its progress by say.
//
// Expected errors: those of in and out.
func ServeSubmit(ctx context.Context, c Config, q Queue, say func(format string, args ...any), in io.Reader, out io.Writer) error {
	return serve(ctx, in, out, func(ctx context.Context, _ []doctor.Result) []doctor.Result {
		ctx, cancel := context.WithTimeoutCause(ctx, c.Limit, queueTimeout{c.Limit})
		defer cancel()
		s := &submission{config: c, queue: q, say: say, found: siteFindings{request: q.Describe()}}
		s.test(ctx)
		s.found.left = s.remove(ctx)
		return s.found.results()
	})
}

// queueTimeout says that --wait has passed.
type queueTimeout struct{ limit time.Duration }

func (e queueTimeout) Error() string { return fmt.Sprintf("the %v of --wait have passed", e.limit) }

// submission is the test of a site by a plain job, and then a protected one.
type submission struct {
	config Config
	queue  Queue
	say    func(format string, args ...any)
	found  siteFindings

	dir, store string // of the programs and the jobs, and of the checkpoints; "" until they exist
	made       string // the parent of store, if it is ours
	jobs       []Job
}

// test fills in the findings, as far as the jobs get.
func (s *submission) test(ctx context.Context) {
	f := &s.found
	if f.unprepared = s.prepare(ctx); f.unprepared != nil {
		return
	}
	line := commandLine(slices.Concat([]string{f.request.Submit}, f.request.Options))
	s.say("two test jobs will run one after the other, in %s", s.dir)
	s.say("the first is submitted by `%s`, and the second by `lam %s`", line, commandLine(slices.Concat([]string{f.request.Submit}, f.request.Own, f.request.Options)))
	s.say("each has a limit of ten minutes unless you have set one, and uses %d MB on each node. Ctrl-C cancels them, and removes their files", megabytesPerNode)
	if f.plain = s.runPlain(ctx); f.plain.err != nil {
		return
	}
	if f.plain.lacksStore {
		f.protected.err = curable{fmt.Errorf("not submitted, as %s does not see %s", f.plain.host, s.store), "name a directory with --lam-dir that all nodes share"}
		return
	}
	if f.spares = f.request.Spares; f.spares < 0 {
		f.spares = min(1, f.plain.shape.nodes/leastForSpare)
	}
	f.protected = s.runProtected(ctx)
}

func commandLine(argv []string) string {
	words := make([]string, len(argv))
	for i, word := range argv {
		words[i] = usertext.ShellWord(word)
		if name, value, ok := strings.Cut(word, "="); ok && strings.HasPrefix(name, "--") { // no argument is taken for an assignment
			words[i] = usertext.ShellWord(name) + "=" + usertext.ShellWord(value)
		}
	}
	return strings.Join(words, " ")
}

// prepare makes the directories, builds the programs and chooses their launcher.
func (s *submission) prepare(ctx context.Context) (err error) {
	f := &s.found
	if s.dir, err = makeTestDir("."); err != nil {
		return curable{err, "run lam doctor in a directory that you may write to, and that the compute nodes share"}
	}
	if f.request.Dir != "" && os.Mkdir(f.request.Dir, 0o700) == nil { // as a job would
		s.made = f.request.Dir
	}
	if s.store, err = makeTestDir(cmp.Or(f.request.Dir, s.dir)); err != nil {
		return curable{err, "make that directory, or name another with --lam-dir"}
	}
	f.dir, f.storeDir = filepath.Dir(s.dir), filepath.Dir(s.dir)
	if f.request.Dir != "" {
		f.storeDir = filepath.Dir(s.store)
	}
	programs := filepath.Join(s.dir, "programs")
	if err := cmp.Or(os.CopyFS(s.dir, sources), os.WriteFile(filepath.Join(programs, "trips.c"), trips.Source, 0o600)); err != nil {
		return curable{err, "make room in " + f.dir}
	}
	t := &trial{workspace: &workspace{env: os.Environ()}, cwd: programs}
	for _, name := range []string{"steps", "trips"} {
		if err := t.run(ctx, doctor.Compiler(), "-O2", "-o", name, name+".c"); err != nil {
			return curable{err, cureCompiler}
		}
	}
	if f.launcher = os.Getenv("MPIEXEC"); f.launcher != "" {
		return nil
	}
	launcher, err := s.config.Launcher(ctx, filepath.Join(programs, "steps"), 1)
	if f.launcher = f.request.Launcher; launcher != nil {
		f.launcher = usertext.ShellWord(launcher[0]) // without a count, it starts a rank in each slot of the job
	}
	if f.launcher == "" {
		return curable{cmp.Or(err, errors.New("the launcher of this MPI is not known")), cureLauncher}
	}
	return nil
}

func makeTestDir(parent string) (string, error) {
	parent, err := filepath.Abs(parent)
	if err != nil {
		return "", err
	}
	return os.MkdirTemp(parent, "lam-doctor-")
}

// newJob makes the directory of a job, and its script. With lam, the script checks its first node.
func (s *submission) newJob(name, lam string) (*jobTrial, error) {
	t := &jobTrial{name: name, dir: filepath.Join(s.dir, name), gates: filepath.Join(s.dir, name+"-gates"), say: s.say}
	text, err := template.New("job.sh").Funcs(template.FuncMap{"quote": usertext.ShellWord}).ParseFS(sources, "programs/job.sh")
	if err != nil {
		return t, err
	}
	var script strings.Builder
	err = text.Execute(&script, map[string]any{
		"Directive": s.found.request.Directive, "Dir": t.dir, "Gates": t.gates, "Programs": filepath.Join(s.dir, "programs"), "Lam": lam, "Store": s.store,
		"Launcher": s.found.launcher, "Megabytes": megabytesPerNode,
		"Libraries": os.Getenv("LD_LIBRARY_PATH"), // some sites pass no variables on
	})
	return t, cmp.Or(err, os.Mkdir(t.dir, 0o700), os.Mkdir(t.gates, 0o700), os.WriteFile(filepath.Join(t.dir, ScriptFile), []byte(script.String()), 0o600))
}

// runPlain runs the job that the protected one is compared with.
func (s *submission) runPlain(ctx context.Context) jobOutcome {
	t, err := s.newJob("plain", s.config.Lam)
	if err = cmp.Or(err, t.release(1, 2, 3)); err != nil {
		return jobOutcome{err: err}
	}
	if t.job, err = s.queue.SubmitPlain(ctx, t.dir); err != nil {
		return jobOutcome{err: curable{fmt.Errorf("%s: %w", s.found.request.Submit, err), cureOptions}}
	}
	s.jobs = append(s.jobs, t.job)
	if err = t.awaitStart(ctx); err == nil {
		err = t.awaitEnd(ctx)
	}
	return t.collect(err)
}

// runProtected takes the job through a checkpoint, the loss of a node and a requeue.
func (s *submission) runProtected(ctx context.Context) (o protectedOutcome) {
	t, err := s.newJob("protected", "")
	if err != nil {
		return protectedOutcome{jobOutcome: jobOutcome{err: err}}
	}
	j, err := s.queue.SubmitProtected(ctx, t.dir, s.store, s.found.spares)
	if err != nil {
		return protectedOutcome{jobOutcome: jobOutcome{err: curable{fmt.Errorf("lam %s: %w", s.found.request.Submit, err), cureOptions}}}
	}
	t.job, s.jobs = j, append(s.jobs, j)
	o.jobOutcome = t.collect(t.disturb(ctx, j, s.found.losesNode(), &o))
	return o
}

// remove cancels the jobs and removes the directories, also after ctx has ended. It returns what is left.
func (s *submission) remove(ctx context.Context) (err error) {
	if ctx.Err() != nil {
		s.say("cancelling the test jobs, and removing their files")
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeLimit)
	defer cancel()
	for _, j := range s.jobs {
		err = errors.Join(err, j.Remove(ctx))
	}
	if err = errors.Join(err, os.RemoveAll(s.store), os.RemoveAll(s.dir)); err != nil { // nothing for ""
		s.say("not all is removed: %v", err) // after an interrupt there are no verdicts
	}
	_ = os.Remove(s.made) // unless others have begun to use it
	return err
}
