package witness

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/journal"
)

// asker has a witness in this process. The first Back waits there until it is told to stop.
type asker struct {
	w       *Witness
	back    func() // called when Back has come there, nil: it does not wait
	stopped chan struct{}
}

func (a *asker) Ask(ctx context.Context, question []byte) ([]byte, error) {
	var o Order
	if err := json.Unmarshal(question, &o); err != nil {
		return nil, err
	}
	work := a.w.Handle(question)
	switch {
	case o.Op == Stop:
		close(a.stopped)
	case o.Op == Back && a.back != nil:
		a.back()
		<-a.stopped
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return work()
}

// A way back that somebody gives up ends early, and is over when he hears of it. The next one
// puts everything back.
func TestBackIsStopped(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "f")
	if err := os.WriteFile(name, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	j, err := journal.Open(journal.Config{Dirs: []string{dir}, Key: "stopped"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := j.End(); err != nil {
			t.Error(err)
		}
		_ = j.Close()
	})
	ctx, cancel := context.WithCancel(t.Context())
	a := &asker{w: &Witness{Layer: new(intercept.Layer), files: j}, stopped: make(chan struct{}), back: cancel}
	if _, err := Ask(ctx, a, Order{Op: Begin, Epoch: 1}); err != nil {
		t.Fatal(err)
	}
	if err := j.Unlink(journal.At{Name: name}, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := Ask(ctx, a, Order{Op: Back, Epoch: 1, Claim: "a"}); err == nil || !strings.Contains(err.Error(), context.Canceled.Error()) {
		t.Errorf("given up, and answered %v", err)
	}
	a.back = nil
	if _, err := Ask(t.Context(), a, Order{Op: Back, Epoch: 1, Claim: "b"}); err != nil {
		t.Error(err)
	}
	if got, err := os.ReadFile(name); string(got) != "old" {
		t.Errorf("%q, %v", got, err)
	}
}
