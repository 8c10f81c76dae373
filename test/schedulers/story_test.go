package schedulers

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// story is one job, with the directory that it is submitted from.
type story struct {
	*testing.T
	host       *host
	dir, gates string
	ledger     string // pattern for the directories of its steps
	id         string
}

// tell runs stories side by side; in a sampled run those of always, and two others.
func (h *host) tell(t *testing.T, stories map[string]func(*story), always ...string) {
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(stories)), func(name string) bool { return slices.Contains(always, name) })
	var all sync.WaitGroup
	slots := make(chan struct{}, 4)
	for _, name := range append(tier.Names(t, 2, others...), always...) {
		all.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			t.Run(name, func(t *testing.T) {
				s := &story{T: t, host: h, dir: h.dir + "/" + name, gates: h.dir + "/.cache/" + name} // caches are not rolled back
				s.ledger = s.dir + "/.lam/*/*"
				h.asUser(t, h.dir, "mkdir -p "+s.dir+" "+s.gates)
				defer func() {
					if t.Failed() {
						t.Log(s.sh("ls -A . .lam/*/* || true; tail -n 30 out* err* || true"))
					}
				}()
				stories[name](s)
			})
		})
	}
	all.Wait()
}

func (s *story) sh(commands string) string {
	s.Helper()
	return s.host.asUser(s.T, s.dir, "export GATES="+s.gates+" GREETING='"+greeting+"'\n"+commands)
}

const greeting = `a, "b" c`

// script writes job.sh, in which BODY stands for the text of work.sh, and work.sh itself.
func (s *story) script(lines ...string) {
	s.Helper()
	body, err := os.ReadFile("testdata/work.sh")
	must(s.T, err)
	text := strings.ReplaceAll(strings.Join(lines, "\n"), "BODY", string(body))
	s.sh("cp ../testdata/work.sh .; cat >job.sh <<'END'\n" + text + "\nEND\nchmod +x job.sh")
}

func (s *story) await(what string, done func() bool) {
	s.Helper()
	for end := time.Now().Add(patience); !done(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			s.Fatal("still waiting for " + what)
		}
	}
}

// until waits for a shell command to succeed.
func (s *story) until(command string) {
	s.Helper()
	s.sh("until " + command + "; do sleep 0.3; done")
}

// read returns the contents of the files that match a pattern.
func read(pattern string) (texts []string) {
	paths, _ := filepath.Glob(pattern)
	for _, path := range paths {
		if text, err := os.ReadFile(path); err == nil {
			texts = append(texts, string(text))
		}
	}
	return texts
}

func (s *story) text(name string) string { return strings.Join(read(s.dir+"/"+name), "") }

// reach waits until the job is running at a gate.
func (s *story) reach(gate int) {
	s.Helper()
	at := fmt.Sprint(s.gates, "/at", gate)
	os.Remove(at)
	s.await(at, func() bool { return read(at) != nil })
}

func (s *story) open(gates ...int) {
	for _, gate := range gates {
		must(s.T, os.WriteFile(fmt.Sprint(s.gates, "/open", gate), nil, 0o644))
	}
}

// resumed waits until a run that began after since has continued from a checkpoint.
func (s *story) resumed(since time.Time) {
	s.Helper()
	s.await("the next run", func() bool {
		return slices.ContainsFunc(read(s.ledger+"/step.json"), func(text string) bool {
			var r struct {
				Runs []struct {
					Began time.Time
					From  int
				}
			}
			must(s.T, json.Unmarshal([]byte(text), &r))
			return len(r.Runs) > 0 && r.Runs[len(r.Runs)-1].From > 0 && r.Runs[len(r.Runs)-1].Began.After(since)
		})
	})
}

// interrupt has the job start a new run at each gate: by a command, or by itself if that is empty.
func (s *story) interrupt(command string, gates ...int) {
	s.Helper()
	for _, gate := range gates {
		s.reach(gate)
		since := time.Now()
		s.sh(command)
		s.resumed(since)
		s.open(gate)
	}
	s.open(1, 2)
}

// passCheckpoint lets the job go on to its second gate once it has a checkpoint.
func (s *story) passCheckpoint() {
	s.Helper()
	s.reach(1)
	s.await("a checkpoint", func() bool { return read(s.ledger+"/*/COMMITTED") != nil })
	s.open(1)
	s.reach(2)
}

var messages = regexp.MustCompile(`(?m)^lam: .*\n`)

func (s *story) want(what, got, want string) {
	s.Helper()
	if got != want {
		s.Errorf("%s:\n%s\nwant\n%s", what, got, want)
	}
}

func (s *story) wantMessage(text string) {
	s.Helper()
	if !strings.Contains(s.text("err"), text) {
		s.Errorf("no message with %q", text)
	}
}

// wantResults compares output and files with those of work.sh without lam. The job's script prints before and
// after around them.
func (s *story) wantResults(before, after string) {
	s.Helper()
	progtest.WantNoRefusal(s, s.text("err"))
	plain := s.sh(`cd "$(mktemp -d -p "$GATES")"; pwd; bash ` + s.host.dir + "/testdata/work.sh >out 2>err || [ $? = 3 ]")
	for _, name := range []string{"out", "err", "open.log", "closed.log"} {
		want := read(plain + "/" + name)[0]
		if name == "out" {
			want = before + want + after
		}
		s.want(name, messages.ReplaceAllString(s.text(name), ""), want)
	}
}

// wantClean checks that no checkpoint, ledger or journal is left.
func (s *story) wantClean() {
	s.Helper()
	s.want("left behind", s.sh("find . -name '.lam*' -not -name '.lampause.aside-*'"), "")
}

// wantKept checks that a failed job has kept its checkpoint, and that lam clean removes all of it.
func (s *story) wantKept() {
	s.Helper()
	s.want("checkpoints", s.sh("find .lam -name COMMITTED -printf kept -quit"), "kept")
	s.sh("lam clean --remove --ended $(ls .lam)")
	s.wantClean()
}

// shortRuns makes a run with a limit of ten minutes last four seconds, and still be far from being killed.
const shortRuns = "--lam-margin=596s"
