package replay

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/rerun/shell"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/writelog"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// story plays a job. It is its own Script.
type story struct {
	t              *testing.T
	top, work      string
	run            int
	start          int64
	traps, crowded bool
	choice         job.OnConflict
	copyTime       time.Duration
	conflicts      []string
	source         shell.Source
}

func (s *story) Idle() bool               { return false }
func (s *story) Traps() bool              { return s.traps }
func (s *story) Outputs() map[string]bool { return nil }

// Age counts up to the time that Open has just taken.
func (s *story) Age() time.Duration {
	store, err := examine(s.top + "/store")
	formattest.Must(s.t, err)
	return time.Duration(store.changed-s.start) - slack(s.top)
}

// tick returns a time of the file system that is later than all changes so far.
func (s *story) tick() int64 {
	for first := int64(0); ; time.Sleep(time.Millisecond) {
		now, err := clock(s.top)
		if formattest.Must(s.t, err); first == 0 {
			first = now
		} else if now > first {
			return now
		}
	}
}

func (s *story) sh(command string) {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), "sh", "-exc", `is() { f=$1; shift; test "$(echo $(cat "$f"))" = "$*"; }; `+command)
	cmd.Dir = s.work
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v\n%s", command, err, out)
	}
	s.tick()
}

func (s *story) call(step string, do func(*History, context.Context) error) {
	s.t.Helper()
	h, err := Open(Call{
		Store: s.top + "/store", Run: fmt.Sprint(s.run), Step: step, Command: step[:1], Script: s,
		Guards: s.source.Guards("solve"), Appended: s.source.Appended(), Dir: s.work, Dirs: []string{s.work},
		Follows: func(string) bool { return true }, Crowded: func(string) bool { return s.crowded },
		Apply: (&aside.Store{Dir: s.top + "/aside"}).Apply, OnConflict: s.choice, CopyTime: s.copyTime,
	})
	formattest.Must(s.t, err)
	formattest.Must(s.t, do(h, s.t.Context()), h.Save())
	for _, c := range h.Conflicts() {
		s.conflicts = append(s.conflicts, filepath.Base(c.Path))
	}
	s.tick()
}

// play carries out one event. Any unknown one is a shell command.
func (s *story) play(event string) {
	s.t.Helper()
	word, rest, _ := strings.Cut(event, " ")
	if len(s.conflicts) > 0 && word != "refused" {
		s.t.Fatalf("conflicts before %q: %q", event, s.conflicts)
	}
	switch word {
	case "run":
		s.run, s.start, s.choice = s.run+1, s.tick(), job.OnConflict(rest)
	case "traps":
		s.traps = true
	case "source":
		s.source = shell.Source(rest)
	case "withhold":
		s.call(rest, (*History).Withhold)
	case "crowded":
		s.crowded = true
	case "hurry":
		s.copyTime = 0
	case "begin":
		s.call(rest, (*History).Begin)
	case "finish":
		s.call(rest, (*History).Finish)
	case "repeat":
		s.call(rest, (*History).Repeat)
	case "checkpoint":
		s.call(rest, func(h *History, ctx context.Context) error { return h.Observe(ctx, true) })
	case "suspend":
		s.call(rest, func(h *History, ctx context.Context) error { return h.Suspend(ctx, true, true) })
	case "write", "remove": // STEP FILE
		step, name, _ := strings.Cut(rest, " ")
		log, path := writelog.Create(WriteLog(s.top+"/store", step)), filepath.Join(s.work, name)
		if log.Wrote(path); word == "remove" {
			log.Removed(path)
			formattest.Must(s.t, os.Remove(path))
		} else {
			formattest.Write(s.t, path, step+"\n")
		}
		log.Close()
		s.tick()
	case "sweep":
		formattest.Must(s.t, Remove(s.top+"/store"))
	case "refused":
		if got := strings.Join(s.conflicts, " "); got != rest {
			s.t.Fatalf("conflicts %q, want %q", got, rest)
		}
		s.conflicts = nil
	default:
		s.sh(event)
	}
}

func TestStories(t *testing.T) {
	const (
		a = "begin a, write a OUT, finish a, "
		b = "begin b, write b OUT, suspend b, "
		w = "source [ -e OUT ] || solve, " + b + "withhold b, "
	)
	for name, events := range map[string]string{
		"step starts again":         "begin a, begin b, mkdir d, suspend a, run, begin b, rmdir d, begin a, test ! -e d",
		"trap removes":              "traps, " + a + "cp OUT first, " + b + "rm *, run, begin b, is OUT b, is first a",
		"trap writes":               "traps, " + b + "echo x >OUT, run, begin b, refused OUT, is OUT x, run set-aside, begin b, is OUT b, grep -rx x ../aside",
		"trap is quicker":           "traps, begin b, write b OUT, checkpoint b, write b new, rm *, suspend b, run, begin b, refused OUT new, is OUT b",
		"user removes":              a + "begin b, suspend b, rm OUT, run, repeat a, begin b, test ! -e OUT",
		"user edits a copy":         a + "cp OUT first, " + b + "echo mine >first, run, repeat a, cp OUT first, begin b, is first mine",
		"user edits the latest":     a + b + "echo mine >OUT, run, repeat a, refused OUT, is OUT mine",
		"user writes meanwhile":     a + "echo 1 >>table, " + b + "run, repeat a, echo 1 >>table, echo mine | tee notes >>table, begin b, is table 1, is notes mine, grep -rx mine ../aside",
		"log of another job":        a + "echo 1 >log, begin b, echo 2 >>log, suspend b, run, repeat a, echo 3 >>log, begin b, is log 1 2 3",
		"table of all jobs":         a + "echo 1 >>table, begin b, echo 2 >>table, suspend b, run, repeat a, echo 1 >>table, begin b, refused table, is table 1 2 1",
		"crowded":                   "crowded, echo 1 >other, " + a + "cp OUT first, " + b + "run, echo 2 >>other, repeat a, cp OUT first, begin b, is first a, is OUT b, is other 1 2",
		"crowded and in doubt":      "crowded, " + a + "echo 1 >f, " + b + "run, repeat a, echo 2 >f, begin b, refused f, is f 2, grep -rx 1 ../aside",
		"notice of another job":     "crowded, " + a + "echo '" + NoticeStart + "x' >f.unfinished, " + b + "run, rm f.unfinished, repeat a, begin b, test ! -e f.unfinished",
		"named like a notice":       "crowded, " + a + "echo 1 >f.unfinished, " + b + "run, rm f.unfinished, repeat a, begin b, refused f.unfinished",
		"disk of an earlier node":   "mkdir ../disk; echo old >../disk/OUT; sleep 0.05, " + b + "mv ../work ../gone; mv ../disk ../work, run, begin b, refused OUT",
		"swept while rewound":       a + "begin b, write b OUT, finish b, run, repeat a, sweep, is OUT a, is OUT.latest-* b",
		"swept, only a copy":        a + b + "run, echo x >OUT, repeat a, sweep, is OUT.latest-* b",
		"swept after resuming":      a + b + "run, repeat a, begin b, sweep, test $(ls) = OUT",
		"host file":                 "echo n1 >hosts, " + b + "run, echo n2 >hosts, begin b, is hosts n2",
		"odd name":                  "begin b, write b x\xff\n y, suspend b, run, rm x*, begin b, is x* b",
		"outside":                   "begin b, write b ../far, suspend b, run, echo >../far, begin b, is ../far b",
		"removed, no copy":          "hurry, " + b + "ls -i >../was, run, rm OUT, begin b, is OUT b, ls -i | cmp - ../was, test $(stat -c %h OUT) = 1",
		"overwritten, no copy":      "hurry, " + b + "run, echo x >OUT, begin b, refused OUT",
		"read-only, no copy":        "hurry, echo >OUT; chmod 600 OUT, " + b + "test $(stat -c %a OUT) = 400, run, begin b, test $(stat -c %a OUT) = 600",
		"damaged copy":              b + "echo c | tee ../store/copies/*, run, echo x >OUT, begin b, refused OUT",
		"consumed input":            "echo 1 >in, begin b, remove b in, suspend b, run, echo 1 >in, begin b, test ! -e in",
		"killed":                    "begin b, write b old, checkpoint b, remove b old, write b new, run, touch other, begin b, test ! -e old, is new b",
		"killed when resuming":      b + "run, begin b, write b new, run, rm new, begin b, refused new",
		"ahead of its log":          a + "begin b, : >OUT, checkpoint b, write b OUT, suspend b, run, repeat a, is OUT a",
		"killed and spoiled":        "begin b, checkpoint b, write b OUT, run, echo x >OUT, begin b, refused OUT, run, begin b, refused OUT, run keep, begin b, is OUT x",
		"killed between steps":      a + "mv OUT first, run, repeat a, mv OUT first, begin b, is first a, test ! -e OUT",
		"killed after a line":       "echo 0 >>table, " + a + "echo 1 >>table, run, repeat a, refused table, is table 0 1",
		"skipped and spoiled":       a + "run, echo x >OUT, begin b, refused OUT, is OUT a",
		"skipped and unreachable":   "mkdir d, begin a, write a d/OUT, finish a, run, mv d ../d; ln -s d d, begin b, refused OUT",
		"marker of equal calls":     "begin a1, finish a1, touch done.1, begin a2, suspend a2, run, repeat a1, refused done.1",
		"tested":                    "begin a, finish a, " + w + "test ! -e OUT, run, repeat a, test ! -e OUT, begin b, is OUT b, test $(ls -A) = OUT, test $(stat -c %h OUT) = 1",
		"tested for another reason": "source [ -e OUT ] && echo again; solve, " + b + "withhold b, is OUT b",
		"tested, but older":         "echo old >OUT, " + w + "is OUT b",
		"tested, of a done step":    "source [ -e OUT ] || solve, " + a + "begin b, suspend b, withhold b, is OUT a",
		"tested and made again":     w + "run, echo new >OUT, begin b, is OUT b, test $(ls -A) = OUT, grep -rx new ../aside",
		"tested and edited":         w + "echo mine >" + WithheldDir + "/OUT, run, begin b, is OUT b, grep -rx mine ../aside",
		"tested and swept":          w + "sweep, is OUT b, test $(ls -A) = OUT",
		"tested, swept, replaced":   w + "echo new >OUT, sweep, is OUT new, is OUT.latest-* b",
		"killed after a new line":   "source echo >>table, " + a + "echo 1 >>table; echo 1 >other, run, repeat a, refused table, is table 1",
		"concurrent":                "begin a, begin b, write a A, write b B, suspend a, suspend b, run, rm A, begin a, checkpoint a, echo x >B, begin b, is A a, is B b",
		"concurrent line":           "begin a, begin b, finish a, echo a >>table, suspend b, run, begin b, repeat a, echo a >>table, finish b, refused table",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &story{t: t, top: t.TempDir(), copyTime: time.Hour}
			s.work = s.top + "/work"
			formattest.Must(t, os.Mkdir(s.work, 0o700))
			for event := range strings.SplitSeq("run, "+events, ", ") {
				s.play(event)
			}
		})
	}
}
