package nodes

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

type testOutput struct {
	*outputFile
	t *testing.T
}

func newTestOutput(t *testing.T, flags int) testOutput {
	f, err := os.OpenFile(filepath.Join(t.TempDir(), "out"), os.O_CREATE|os.O_WRONLY|flags, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return testOutput{newOutputFile(f, 0), t}
}

func (o testOutput) put(offset int, text string) {
	if _, err := o.Put(int64(offset), []byte(text)); err != nil {
		o.t.Fatal(err)
	}
}

func (o testOutput) other(text string) {
	if _, err := o.file.WriteString(text); err != nil {
		o.t.Fatal(err)
	}
}

func (o testOutput) text() []byte {
	text, err := os.ReadFile(o.file.Name())
	if err != nil {
		o.t.Fatal(err)
	}
	return text
}

// TestOutputIsRolledBack: whatever the rollbacks, the file has the final stream, and every message on its own line.
func TestOutputIsRolledBack(t *testing.T) {
	note := regexp.MustCompile(`(?m)^srun: note\n`)
	for seed := range uint64(50) {
		random, o := rand.New(rand.NewPCG(seed, 0)), newTestOutput(t, int(seed%2)*os.O_APPEND)
		var stream []byte
		notes := 0
		for range 100 {
			switch random.IntN(8) {
			case 0:
				o.other("srun: note\n")
				notes++
			case 1:
				stream = stream[:random.IntN(len(stream)+1)]
			}
			at := len(stream)
			for range random.IntN(10) {
				stream = append(stream, "abc\n"[random.IntN(4)])
			}
			o.put(at, string(stream[at:]))
		}
		err := o.finish()
		if got := o.text(); err != nil || !bytes.Equal(note.ReplaceAll(got, nil), stream) || len(note.FindAll(got, -1)) != notes {
			t.Fatalf("seed %d: %v: %q, want %q and %d notes", seed, err, got, stream, notes)
		}
	}
}

// TestOutputThatStays: lines before those of another job, or in a stored checkpoint, are compared instead of cut.
func TestOutputThatStays(t *testing.T) {
	for _, foreign := range []string{"another job\n", ""} {
		for again, same := range map[string]bool{"two\n": true, "TWO\n": false} {
			o := newTestOutput(t, os.O_APPEND)
			o.put(0, "one\ntwo\n")
			if o.other(foreign); foreign == "" {
				o.fix(8)
			}
			o.put(4, again[:2])
			o.put(6, again[2:]+"three\n")
			if err := o.finish(); (err == nil) != same || string(o.text()) != "one\ntwo\n"+foreign+"three\n" {
				t.Errorf("%q after %q: %q, %v", again, foreign, o.text(), err)
			}
		}
	}
}
