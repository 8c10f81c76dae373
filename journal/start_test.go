package journal

import (
	"errors"
	"maps"
	"testing"
)

// A rollback to the start that is killed at any step is completed to the start, not to epoch 1.
func TestRollbackToStartIsCompleted(t *testing.T) {
	for at, killed := 1, true; killed && !t.Failed(); at++ {
		r := newRig(t)
		r.create("input", "old")
		want := snapshot(t, r.dir)
		r.ok(r.j.Start(t.Context()))
		r.rename("input", "moved")
		r.begin(1)
		r.create("result", "new")
		changed := snapshot(t, r.dir)
		dying := journalOf(t, r.dir)
		dying.Env.Disk.Before = killAt(at)
		_, err := dying.Back(t.Context(), 0, "a")
		killed = errors.Is(err, errKilled)
		r.ok(r.j.Finish())
		if got := snapshot(t, r.dir); !killed || !maps.Equal(changed, got) {
			same(t, want, got)
		}
	}
}

// The start outlives the checkpoints and the end of a cluster's job, until it is released.
func TestKeptStart(t *testing.T) {
	r := newRig(t)
	want := snapshot(t, r.dir)
	r.ok(KeepStart(t.Context(), r.j.Config))
	r.create("early", "a")
	r.begin(1)
	r.create("late", "b")
	r.ok(errors.Join(r.j.Drop(1), r.j.End(), Remove(r.j.Config)))
	_, err := r.j.Back(t.Context(), 0, "a")
	r.ok(err)
	same(t, want, snapshot(t, r.dir))
	r.ok(errors.Join(ReleaseStart(r.j.Config), r.j.End()))
	if r.j.Has(0) {
		t.Error("the start is kept after its release")
	}
}
