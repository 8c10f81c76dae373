package journal

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
)

// TestNoHarm lets a job and an outsider change the same few files at random, around checkpoints, losses and
// restarts. Every write is a token of its own. No rollback loses a token of the outsider; one without a
// finding leaves none of the job's abandoned ones; a refusal changes nothing; and a job alone gets no note.
func TestNoHarm(t *testing.T) {
	for seed := range uint64(seeds(40)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			w := &harmWorld{watchedRig: newWatchedRig(t), rnd: rand.New(rand.NewPCG(seed, 34)), alone: seed%4 == 0}
			w.checkpoint()
			for range 60 {
				switch n := w.rnd.IntN(20); {
				case n < 11:
					w.jobActs()
				case n < 15:
					w.outsiderActs()
				case n < 17:
					w.checkpoint()
				default:
					w.fault()
				}
			}
			before := w.outsiderTokens()
			w.ok(w.j.End())
			w.wantTokens(before)
		})
	}
}

type harmWorld struct {
	*watchedRig
	rnd    *rand.Rand
	alone  bool
	tokens int
	held   []*os.File

	begun, committed job.Epoch
	saved            tree // at the committed epoch
	savedTokens      int
	disturbed        bool // by the outsider, since then
	failed           bool // a finding since then
}

func (w *harmWorld) name() string { return []string{"a", "b", "c", "d", "e"}[w.rnd.IntN(5)] }

func (w *harmWorld) token(who string) string {
	w.tokens++
	return fmt.Sprintf("<%s%05d>", who, w.tokens)
}

func (w *harmWorld) flags() int {
	return []int{appendFlags, appendFlags, rewriteFlags, unix.O_RDWR | unix.O_CREAT}[w.rnd.IntN(4)]
}

func (w *harmWorld) jobActs() {
	a, b, flags, n := w.name(), w.name(), w.flags(), w.rnd.IntN(10)
	w.Logf("job %d %s %s %#o, token %d", n, a, b, flags, w.tokens+1)
	switch {
	case n < 3:
		f := w.hold(a, flags)
		w.write(f, w.token("j"))
		w.release(f)
	case n < 5:
		w.held = append(w.held, w.hold(a, flags))
	case n < 7 && len(w.held) > 0:
		w.write(w.held[w.rnd.IntN(len(w.held))], w.token("j"))
	case n < 8 && len(w.held) > 0:
		w.release(w.held[0])
		w.held = w.held[1:]
	case n < 9:
		_ = w.j.Rename(w.at(a), w.at(b), 0) // there may be no such file
	default:
		_ = w.j.Unlink(w.at(a), 0)
	}
	w.settle()
}

func (w *harmWorld) outsiderActs() {
	if w.alone {
		return
	}
	w.disturbed = true
	a, flags, n := w.name(), w.flags(), w.rnd.IntN(6)
	w.Logf("outsider %d %s %#o, token %d", n, a, flags, w.tokens+1)
	switch n {
	case 0:
		w.replace(a, w.token("x"))
	case 1:
		_ = os.Rename(w.path(a), w.path("kept-"+a)) // there may be no such file
	case 2:
		_ = os.Remove(w.path(a))
	default:
		w.outsider(a, flags, w.token("x"))
	}
}

func (w *harmWorld) checkpoint() {
	w.begun++
	w.begin(uint64(w.begun), w.writers()...)
	if w.committed == 0 || w.rnd.IntN(3) > 0 {
		w.committed, w.saved, w.savedTokens, w.disturbed, w.failed = w.begun, w.files(), w.tokens, false, false
		w.ok(w.j.Drop(w.committed))
	}
	w.Logf("epoch %d, committed %d", w.begun, w.committed)
}

func (w *harmWorld) fault() {
	on := []job.OnConflict{job.ConflictLeave, job.ConflictLeave, job.ConflictKeep, job.ConflictSetAside}[w.rnd.IntN(4)]
	if w.die(); on != job.ConflictLeave && w.rnd.IntN(3) > 0 {
		w.Log("stop")
		w.stop()
	}
	w.held = nil
	for range w.rnd.IntN(3) {
		w.outsiderActs()
	}
	tokens, before := w.outsiderTokens(), w.files()
	first := job.ConflictRefuse
	if on == job.ConflictLeave {
		first = on
	}
	notes, err := w.resume(w.committed, first)
	if errors.Is(err, job.ErrConflict) && w.disturbed {
		same(w.T, before, w.files())
		notes, err = w.resume(w.committed, on)
	}
	w.Logf("rollback %q from %q to %q: %q", on, before, w.files(), notes)
	w.ok(err)
	w.wantTokens(tokens)
	if !w.disturbed {
		if same(w.T, w.saved, w.files()); len(notes) > 0 {
			w.Fatal("a false alarm")
		}
	}
	if w.failed = w.failed || differs(notes) != nil; !w.failed {
		w.wantRolledBack()
	}
}

// wantRolledBack looks for the job's abandoned work, except where the outsider has taken it.
func (w *harmWorld) wantRolledBack() {
	for name, text := range w.files() {
		for _, m := range regexp.MustCompile(`<j(\d+)>`).FindAllStringSubmatch(text, -1) {
			if n, _ := strconv.Atoi(m[1]); n > w.savedTokens && !strings.HasPrefix(name, "kept-") {
				w.Fatalf("%s keeps %s without a finding", name, m[0])
			}
		}
	}
}

// outsiderTokens returns those that a user can find.
func (w *harmWorld) outsiderTokens() []string {
	all := slices.AppendSeq(w.setAside(), maps.Values(w.files()))
	stranded, err := filepath.Glob(filepath.Join(w.cfg.Places()[0], store.Left, "*"))
	w.ok(err)
	for _, name := range stranded {
		text, err := os.ReadFile(name)
		w.ok(err)
		all = append(all, string(text))
	}
	return regexp.MustCompile(`<x\d+>`).FindAllString(strings.Join(all, ""), -1)
}

func (w *harmWorld) wantTokens(want []string) {
	w.Helper()
	got := w.outsiderTokens()
	for _, token := range want {
		if !slices.Contains(got, token) {
			w.Fatalf("%s of the outsider is lost", token)
		}
	}
}
