package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/sitetest"
)

// ordinaryUID is the user that tests become when they are run as root.
const ordinaryUID = sitetest.UID

// built is what all tests share: binaries and example programs.
type built struct {
	dir string
	err error
}

// build makes the binaries and the example programs once per test binary.
var build = sync.OnceValue(func() built { //nolint:gochecknoglobals // computed once, never changed
	dir, err := os.MkdirTemp("", "lam-e2e-")
	if err != nil {
		return built{err: err}
	}
	b := built{dir: dir, err: os.Chmod(dir, 0o755)}
	ctx := context.Background()
	sources, err := filepath.Glob("../../examples/*.c")
	b.err = errors.Join(b.err, err, progtest.Programs(ctx, "../..", dir))
	for _, src := range sources {
		exe := filepath.Join(dir, strings.TrimSuffix(filepath.Base(src), ".c"))
		b.err = errors.Join(b.err, progtest.BuildMPI(ctx, ".", exe, "-O2", "-I../../include", src))
	}
	for _, k := range []string{"cg", "ep", "is", "mg"} {
		exe := filepath.Join(dir, k+".S")
		b.err = errors.Join(b.err, progtest.BuildMPI(ctx, "../../bench/nas", exe, "-O2", "-DCLASS='S'", k+".c", "nas.c", "-lm"))
	}
	return b
})

func TestMain(m *testing.M) {
	// Some tests move their thread to other namespaces. It must not be the main thread, which /proc/PID stands for.
	runtime.LockOSThread()
	var err error
	if site, err = sitetest.Enter(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	if err := site.Close(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	if b := build(); b.dir != "" {
		_ = os.RemoveAll(b.dir)
	}
	os.Exit(code)
}

// user is who runs a test.
type user struct {
	name string
	cred *syscall.Credential // nil: as we are
	uid  int
}

// usersHere returns every user that the machine allows, the least privileged last.
func usersHere(t *testing.T) []user {
	if testing.Short() {
		t.Skip("boots clusters; not with -short")
	}
	progtest.NeedMPI(t)
	if b := build(); b.err != nil {
		t.Fatal(b.err)
	}
	users := []user{{name: "self", uid: os.Getuid()}}
	if os.Getuid() == 0 {
		users = []user{{name: "root"}, ordinaryUser()}
	}
	return users
}

// asUsers runs a test as each of them.
func asUsers(t *testing.T, test func(t *testing.T, u user)) {
	for _, u := range usersHere(t) {
		t.Run(u.name, func(t *testing.T) { test(t, u) })
	}
}

// asOneUser runs a test once: as an ordinary user if the machine allows. What it
// shows does not depend on who runs it; with LAM_TEST_LONG=1 both do.
func asOneUser(t *testing.T, test func(t *testing.T, u user)) {
	t.Helper()
	for _, u := range usersHere(t) {
		if u.name != "root" || os.Getenv("LAM_TEST_LONG") != "" {
			t.Run(u.name, func(t *testing.T) { test(t, u) })
		}
	}
}

// cluster is a running local cluster of one test.
type cluster struct {
	t    *testing.T
	u    user
	dir  string
	env  []string
	bins string

	sessions *sessions

	quiet    bool     // the logs of a failure are kept elsewhere
	differs  string   // the one finding of the second look that the test provokes
	refusals []string // parts of the reasons for which the test expects checkpoints to be refused

	// Of a cluster of machines: where commands run, how to get there, and what the user
	// calls to get to the others.
	host     string
	on       func(host string) []string
	launcher string

	lacksPages bool // as release.Commit.MayLackPages
}

// boot starts a cluster and makes sure that nothing of it is left at the end.
func boot(t *testing.T, u user, nodes, spares int) *cluster {
	t.Helper()
	c := prepare(t, u)
	c.bootAgain(nodes, spares)
	return c
}

// prepare makes the directories of a cluster that is still to be booted.
func prepare(t *testing.T, u user) *cluster {
	t.Helper()
	homes, err := os.MkdirTemp("", "lam-e2e-") // t.TempDir is too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(homes) })
	dir := filepath.Join(homes, "u") // as in /home, an ordinary user cannot write beside it
	if err := errors.Join(os.Chmod(homes, 0o755), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t, u: u, dir: dir, bins: build().dir}
	if u.cred != nil {
		if err := os.Chown(dir, u.uid, u.uid); err != nil {
			t.Fatal(err)
		}
	}
	c.env = append(os.Environ(), "LAM_RUNTIME_DIR="+dir+"/r", "LAM_STATE_DIR="+dir+"/s", "HOME="+dir,
		"XDG_RUNTIME_DIR=", "XDG_CONFIG_HOME=", "PATH="+c.bins+":"+os.Getenv("PATH"))
	c.sessions = &sessions{login: site.NewSession(t, u.uid, clusterCPUs), running: map[*exec.Cmd]sitetest.Session{}}
	c.env = append(c.env, u.loginEnv(c.sessions.login)...)
	t.Cleanup(c.end)
	return c
}

// bootAgain boots in the same directories.
func (c *cluster) bootAgain(nodes, spares int, more ...string) {
	c.t.Helper()
	c.must("lam", append([]string{"boot", "--local", fmt.Sprint(nodes), "--spares", fmt.Sprint(spares)}, more...)...)
}

// end halts the cluster, and fails the test when something is left.
func (c *cluster) end() {
	if c.t.Failed() && !c.quiet {
		c.showLogs()
	}
	out, err := c.command(30*time.Second, "lam", "halt").CombinedOutput()
	if err != nil && !strings.Contains(string(out), "no local cluster") {
		c.t.Errorf("lam halt: %v\n%s", err, out)
	}
	for _, p := range leftovers(c.dir) {
		c.t.Errorf("left behind: %s", p)
	}
	if err := os.RemoveAll(c.dir); err != nil {
		c.t.Error(err)
	}
}

// leftovers lists processes that have dir in their environment.
func leftovers(dir string) []string {
	var out []string
	environs, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, e := range environs {
		b, err := os.ReadFile(e)
		if err == nil && bytes.Contains(b, []byte(dir)) {
			cmd, _ := os.ReadFile(filepath.Join(filepath.Dir(e), "cmdline"))
			out = append(out, filepath.Base(filepath.Dir(e))+" "+string(bytes.ReplaceAll(cmd, []byte{0}, []byte{' '})))
		}
	}
	return out
}

// showLogs prints what the daemons said, and the events.
func (c *cluster) showLogs() {
	if out, err := c.command(5*time.Second, "lam", "events").Output(); err == nil {
		c.t.Logf("events:\n%s", out)
	}
	logs, _ := filepath.Glob(c.dir + "/r/*/lamd.log")
	pods, _ := filepath.Glob(c.dir + "/r/*/pods/*/pod.log")
	for _, l := range append(logs, pods...) {
		b, _ := os.ReadFile(l)
		if len(b) > 6000 {
			b = b[len(b)-6000:]
		}
		c.t.Logf("%s:\n%s", strings.TrimPrefix(l, c.dir), b)
	}
}

// command prepares a command of the cluster's user, bounded in time. Before a halt it searches the
// events for what a second look has found.
func (c *cluster) command(limit time.Duration, name string, args ...string) *exec.Cmd {
	if name == "lam" && len(args) > 0 && args[0] == "halt" {
		events, _ := c.command(3*time.Second, "lam", "events", "-o", "json").Output() // none without a majority
		c.wantSettled(string(events))
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	context.AfterFunc(ctx, cancel)
	path := name
	if !strings.Contains(name, "/") {
		path = filepath.Join(c.bins, name)
	}
	line := append([]string{path}, args...)
	session := c.sessions.choose(c.t, c.u.uid, line)
	line = slices.Concat(c.enter(session), sitetest.Under(), line)
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Env, cmd.Dir = slices.Clone(c.env), c.dir
	cmd.WaitDelay = 5 * time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{}
	c.sessions.assign(cmd, session)
	return cmd
}

// wantSettled fails the test if text has a finding of the second look, or a refused checkpoint, that it has not provoked.
func (c *cluster) wantSettled(text string) {
	c.t.Helper()
	progtest.WantSettled(c.t, strings.ReplaceAll(text, c.differs, ""))
	progtest.WantNoRefusal(c.t, text, c.refusals...)
}

// must runs a command that has to succeed, and returns its output.
func (c *cluster) must(name string, args ...string) string {
	c.t.Helper()
	cmd := c.command(60*time.Second, name, args...)
	defer c.sessions.finished(cmd)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); err != nil {
		c.t.Fatalf("%s %s: %v\n%s%s", name, strings.Join(args, " "), err, out.String(), errs.String())
	}
	c.wantSettled(errs.String())
	return out.String()
}

// metrics returns the lines that all nodes tell the cluster's user of a series.
func (c *cluster) metrics(series string) (all []string) {
	c.t.Helper()
	sockets, err := filepath.Glob(c.dir + "/r/*/" + control.Socket)
	if err != nil || len(sockets) == 0 {
		c.t.Fatalf("no daemons: %v", err)
	}
	for _, s := range sockets {
		all = append(all, c.scrape(series, `printf 'GET /metrics HTTP/1.0\r\n\r\n' | nc -U `+s)...)
	}
	return all
}

// scrape returns the lines of a series in what a script for bash prints.
func (c *cluster) scrape(series, script string) (lines []string) {
	c.t.Helper()
	for line := range strings.Lines(c.must("/bin/bash", "-c", script)) {
		if strings.HasPrefix(line, series) {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return lines
}

// run is a program under mpirun.
type run struct {
	c        *cluster
	cmd      *exec.Cmd
	out, err stream
	done     chan struct{}
	waited   error
}

// stream is output that may be read while it is written.
type stream struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *stream) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(b)
}

func (s *stream) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

// start starts mpirun in the background; the job has limit to end.
func (c *cluster) start(limit time.Duration, args ...string) *run {
	c.t.Helper()
	return c.startCommand(limit, "mpirun", args...)
}

// startCommand starts any command that follows a job.
func (c *cluster) startCommand(limit time.Duration, name string, args ...string) *run {
	c.t.Helper()
	return c.follow(c.command(limit, name, args...))
}

// follow starts a command that is prepared.
func (c *cluster) follow(cmd *exec.Cmd) *run {
	c.t.Helper()
	r := &run{c: c, cmd: cmd, done: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = &r.out, &r.err
	if err := r.cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	go func() {
		r.waited = r.cmd.Wait()
		c.sessions.finished(cmd)
		close(r.done)
	}()
	c.t.Cleanup(func() {
		_ = r.cmd.Process.Kill() // of a test that failed before its end
		<-r.done
		c.wantSettled(r.err.String())
	})
	return r
}

func (r *run) ended() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// wait returns the exit code and the standard output without timing lines.
func (r *run) wait() (int, string) {
	r.c.t.Helper()
	<-r.done
	var exit *exec.ExitError
	if r.waited != nil && !errors.As(r.waited, &exit) {
		r.c.t.Fatalf("mpirun %v: %v\n%s", r.cmd.Args[1:], r.waited, r.err.String())
	}
	return r.cmd.ProcessState.ExitCode(), withoutComments(r.out.String())
}

// mpirun runs a program that has to end with code 0, and returns its output.
func (c *cluster) mpirun(limit time.Duration, args ...string) string {
	c.t.Helper()
	r := c.start(limit, args...)
	code, out := r.wait()
	if code != 0 {
		c.t.Fatalf("mpirun %v: exit code %d\n%s\n%s", args, code, out, r.err.String())
	}
	return out
}

// withoutComments drops lines that begin with '#': timings and host names.
func withoutComments(s string) string {
	var out []string
	for line := range strings.SplitSeq(s, "\n") {
		if !strings.HasPrefix(line, "#") {
			out = append(out, line)
		}
	}
	return strings.Join(out, "\n")
}

// job returns what is known of a job; nothing when it is not known yet, or
// while there is no leader.
func (c *cluster) job(id job.ID) control.JobDetail {
	c.t.Helper()
	var d control.JobDetail
	out, err := c.command(20*time.Second, "lam", "job", id.String(), "-o", "json").Output()
	if err != nil {
		return d
	}
	if err := json.Unmarshal(out, &d); err != nil {
		c.t.Fatal(err)
	}
	return d
}

// jobs returns the jobs of the cluster; none while there is no leader.
func (c *cluster) jobs() (list []control.Job) {
	c.t.Helper()
	out, err := c.command(20*time.Second, "lam", "jobs", "-o", "json").Output()
	if err != nil {
		return nil
	}
	if err := json.Unmarshal(out, &list); err != nil {
		c.t.Fatal(err)
	}
	return list
}

// await polls until ok, for at most limit.
func (c *cluster) await(limit time.Duration, what string, ok func() bool) {
	c.t.Helper()
	if !eventually(limit, ok) {
		c.t.Fatalf("not within %v: %s", limit, what)
	}
}

// eventually reports whether ok came true within limit.
func eventually(limit time.Duration, ok func() bool) bool {
	for end := time.Now().Add(limit); !ok(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

// awaitEpoch waits until the job has committed an epoch above after.
func (c *cluster) awaitEpoch(id job.ID, after job.Epoch) job.Epoch {
	c.t.Helper()
	var now job.Epoch
	c.await(60*time.Second, fmt.Sprintf("an epoch of job %d after %d", id, after), func() bool {
		now = c.job(id).Epoch
		return now > after
	})
	return now
}

// nodeOf returns the node of a pod of a running job.
func (c *cluster) nodeOf(id job.ID, pod int) job.NodeID {
	c.t.Helper()
	d := c.job(id)
	if pod >= len(d.Placement) {
		c.t.Fatalf("job %d has no pod %d: %+v", id, pod, d.Job)
	}
	return d.Placement[pod].Node
}

// undisturbed returns what a program prints under the MPI's own launcher.
func (c *cluster) undisturbed(ranks int, args ...string) string {
	c.t.Helper()
	hydra := append([]string{"-n", fmt.Sprint(ranks)}, args...)
	cmd := c.command(2*time.Minute, progtest.NeedMPI(c.t), hydra...)
	out, err := cmd.Output()
	if err != nil {
		c.t.Fatalf("mpiexec.hydra %v: %v", args, err)
	}
	return withoutComments(string(out))
}
