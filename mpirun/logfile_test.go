package mpirun

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// replayInto returns a replay whose two streams go to one new file, and the writer of its notices.
func replayInto(t *testing.T, flag int) (r *replay, path string, notes *logFile, end func() error) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "log")
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|flag, 0o644)
	formattest.Must(t, err)
	t.Cleanup(func() { _ = f.Close() })
	stdout, stderr := openLogs(f, f)
	one, two := newMux(stdout, nil, false, nil), newMux(stderr, nil, false, nil)
	r = newReplay(one, two, func(text string) { t.Errorf("notice: %s", text) })
	return r, path, stderr.(*logFile), func() error {
		for _, err := range []error{r.finish(), one.close(), two.close()} {
			formattest.Must(t, err)
		}
		return r.verdict()
	}
}

// Each stream prints lines in pieces, and goes back to any byte. The file has the last version of each, and all notices.
func TestRollbackCutsAFile(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		r, path, notes, end := replayInto(t, []int{0, os.O_APPEND}[seed%2])
		var texts [4]string
		notices, gen := 0, job.Incarnation(1)
		send := func(i int, text string) {
			formattest.Must(t, r.take(job.Output{Rank: job.Rank(i / 2), FD: 1 + i%2, Offset: int64(len(texts[i])), Data: []byte(text), Gen: gen}))
			texts[i] += text
		}
		for range 80 {
			switch i := random.IntN(len(texts)); random.IntN(10) {
			case 0:
				gen++
				for i, text := range texts {
					texts[i] = text[:random.IntN(len(text)+1)]
				}
			case 1:
				_, err := fmt.Fprintln(notes, "notice")
				formattest.Must(t, err)
				notices++
			default:
				send(i, strings.ReplaceAll([]string{"X", "XXX", "X\nXX\n", "X\nX", "XXXX\n"}[random.IntN(5)], "X", string(rune('A'+i))))
			}
		}
		for i := range texts {
			send(i, string(rune('A'+i))+"\n")
		}
		formattest.Must(t, end())
		file, err := os.ReadFile(path)
		formattest.Must(t, err)
		got := map[byte]string{}
		for line := range strings.Lines(string(file)) {
			got[line[0]] += line
		}
		for i, want := range texts {
			if got[byte('A'+i)] != want {
				t.Fatalf("seed %d: stream %d has %q, want %q", seed, i, got[byte('A'+i)], want)
			}
		}
		if n := strings.Count(got['n'], "\n"); n != notices {
			t.Fatalf("seed %d: %d of %d notices", seed, n, notices)
		}
	}
}

func TestFileWithAnotherWriterIsNotCut(t *testing.T) {
	r, path, _, end := replayInto(t, os.O_APPEND)
	formattest.Must(t, r.take(job.Output{FD: 1, Data: []byte("step 1\ntook 5 s\n"), Gen: 1}))
	other, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	formattest.Must(t, err)
	_, err = other.WriteString("theirs\n")
	formattest.Must(t, errors.Join(err, other.Close()))
	formattest.Must(t, r.take(job.Output{FD: 1, Data: []byte("step 1\ntook 6 s\n"), Gen: 2}))
	verdict := end()
	if text, _ := os.ReadFile(path); string(text) != "step 1\ntook 5 s\ntheirs\ntook 6 s\n" || verdict == nil || !strings.Contains(verdict.Error(), "both versions") {
		t.Errorf("the file has %q, and the verdict is %v", text, verdict)
	}
}
