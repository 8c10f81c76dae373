package cpython

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// part is every of-th test of a module.
type part struct {
	module     string
	number, of int
}

func (p part) String() string { return fmt.Sprintf("%s-%d", p.module, p.number) }

// parts returns the modules, of which the slow ones are cut up. Neighbours run in one sample, so they are mixed.
func parts() (all []part) {
	slow := map[string]int{"signal": 4, "subprocess": 4, "io": 4, "socket": 4, "selectors": 2}
	modules := strings.Fields(`os signal posix shutil tempfile subprocess pathlib fileio file fcntl io mmap stat glob posixpath socket
		pty openpty resource selectors select poll epoll fork1 wait3 wait4 popen grp pwd threadsignals socketserver eintr`)
	for number := range 4 {
		for i, m := range modules {
			if of, cut := slow[m]; number < of || !cut && i%4 == number {
				all = append(all, part{"test_" + m, number % max(of, 1), max(of, 1)})
			}
		}
	}
	return all
}

// tries is how often a difference has to show. Some of the tests measure time, and fail now and then on a busy machine.
const tries = 3

func TestSameResults(t *testing.T) {
	tier.Engine(t)
	if exec.CommandContext(t.Context(), "/usr/bin/python3", "-c", "import test.test_os").Run() != nil {
		t.Skip("CPython's tests are not installed")
	}
	s := newSite(t)
	chosen := tier.Sample(t, 4, parts(), part.String)
	if testing.Short() { // the second run of the tier
		chosen = parts()[:1]
	}
	for _, p := range chosen {
		t.Run(p.String(), func(t *testing.T) {
			t.Parallel()
			var differing []string
			for try := 1; ; try++ {
				plain, protected := s.runBoth(t, p, differing)
				if differing = differences(plain, protected, differing); len(differing) == 0 {
					return
				}
				for _, name := range differing {
					t.Logf("try %d: %s\nplainly: %s\nunder lam batch: %s", try, name, plain[name], protected[name])
				}
				if try == tries {
					t.Fatalf("differences: %q", differing)
				}
			}
		})
	}
}

func TestSameResultsOnRHEL8(t *testing.T) {
	tier.Engine(t)
	sitetest.Imitate(t, "rhel8")
	TestSameResults(t)
}

// results have, for each test, a line with its outcome, and the details.
type results map[string]string

// differences returns the tests with different outcomes, among some if there are any.
func differences(plain, protected results, among []string) []string {
	if len(among) == 0 {
		among = slices.Concat(slices.Collect(maps.Keys(plain)), slices.Collect(maps.Keys(protected)))
		slices.Sort(among)
	}
	return slices.DeleteFunc(slices.Compact(among), func(name string) bool {
		a, _, _ := strings.Cut(plain[name], "\n")
		b, _, _ := strings.Cut(protected[name], "\n")
		return a == b
	})
}

func TestDifferences(t *testing.T) {
	plain := results{"same": "ok", "fails": "ok", "both": "errors\none", "missing": "ok"}
	protected := results{"same": "ok", "fails": "failures\nwhy", "both": "errors\ntwo", "added": "errors"}
	if got := differences(plain, protected, nil); !slices.Equal(got, []string{"added", "fails", "missing"}) {
		t.Errorf("%q", got)
	}
}

// site runs the tests as an ordinary user, in a network that has only loopback.
type site struct{ dir string }

// The ordinary user that root becomes, and its second group.
const user, group = 1500, 1600

func newSite(t *testing.T) site {
	dir, err := os.MkdirTemp("", "py") // t.TempDir is too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	driver, err := os.ReadFile("testdata/run.py")
	err = errors.Join(err, os.Chmod(dir, 0o755), os.WriteFile(dir+"/run.py", driver, 0o644), progtest.Programs(t.Context(), "../..", dir))
	if err != nil {
		t.Fatal(err)
	}
	return site{dir}
}

func (s site) runBoth(t *testing.T, p part, only []string) (plain, protected results) {
	var errs [2]error
	var both sync.WaitGroup
	both.Go(func() { plain, errs[0] = s.run(t, p, only, false) })
	protected, errs[1] = s.run(t, p, only, true)
	both.Wait()
	if err := errors.Join(errs[:]...); err != nil || len(plain) == 0 {
		t.Fatalf("%d results: %v", len(plain), err)
	}
	return plain, protected
}

func (s site) run(t *testing.T, p part, only []string, protect bool) (r results, err error) {
	home, err := os.MkdirTemp(s.dir, "")
	work, tmp := filepath.Join(home, "work"), filepath.Join(home, "tmp")
	if err := errors.Join(err, os.Mkdir(work, 0o755), os.Mkdir(tmp, 0o755)); err != nil {
		return nil, err
	}
	line := []string{"unshare", "--net", "sh", "-c", `ip link set lo up && exec setpriv "$@"`, "sh"}
	if os.Getuid() == 0 {
		line = append(line, fmt.Sprint("--reuid=", user), fmt.Sprint("--regid=", user), fmt.Sprintf("--groups=%d,%d", user, group))
		err = errors.Join(os.Chown(home, user, user), os.Chown(work, user, user), os.Chown(tmp, user, user))
	} else {
		line = append(slices.Insert(line, 1, "--map-current-user", "--keep-caps"), "--inh-caps=-all", "--ambient-caps=-all")
	}
	line = append(line, sitetest.Under()...)
	images := ""
	if protect {
		images = filepath.Join(home, "images")
		line = append(line, s.dir+"/lam", "batch", "--lam-interval", "100ms", "--lam-dir", images)
	}
	line = slices.Concat(line, []string{"/usr/bin/python3", "-B", s.dir + "/run.py", p.module, strconv.Itoa(p.number), strconv.Itoa(p.of), images}, only)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Dir, cmd.WaitDelay, cmd.SysProcAttr = work, 10*time.Second, &syscall.SysProcAttr{Setsid: true} // some tests use the terminal
	cmd.Env = []string{"PATH=/usr/bin:/bin:/usr/sbin:/sbin", "LANG=C.UTF-8", "HOME=" + home, "TMPDIR=" + tmp}
	out, failed := cmd.CombinedOutput()
	progtest.WantNoRefusal(t, string(out))
	text, unread := os.ReadFile(filepath.Join(work, "results.json"))
	if err := errors.Join(err, failed, unread); err != nil {
		return nil, fmt.Errorf("%q: %w\n%s", line, err, out)
	}
	err = json.Unmarshal(text, &r)
	return r, err
}
