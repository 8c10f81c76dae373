package journal

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/test/faketime"
)

// Every kind of loss is known to the job and to a reader of the journal, and does not affect the next epoch.
func TestLossIsReported(t *testing.T) {
	for reason, lose := range map[string]func(*rig, *share){
		"/large could not be kept: the quota was nearly used up, and 2.1MB were": func(r *rig, q *share) {
			r.unlink("large")
			q.bytes = 3 << 20
		},
		"/large could not be kept: the quota was nearly used up, and a copy": func(r *rig, q *share) {
			q.bytes = 3 << 20
			r.patch("large", "x")
		},
		"all that was kept": func(_ *rig, q *share) { q.files = q.used().files },
		"were removed":      func(r *rig, _ *share) { r.ok(os.Remove(r.j.Volumes[0].Store.Place.Path + "/epoch-1/" + store.Whole)) },
	} {
		r := newRig(t)
		q, v := r.limit(r.j, 0, 0), r.j.Volumes[0]
		r.create("large", noise(2<<20))
		r.begin(1)
		if r.j.Env.Losses.FindRemoval(v.Store); r.j.Env.Losses.Loss().Affects(0) || ReadLoss(r.j.Config, 1).Affects(0) {
			t.Fatal("a new journal has a loss")
		}
		lose(r, q)
		v.Store.Space.Ease()
		r.j.Env.Losses.FindRemoval(v.Store)
		if got, read := r.j.Env.Losses.Loss(), ReadLoss(r.j.Config, 1); !got.NeedsCheckpoint(1) || !strings.Contains(got.Reason, reason) || !read.Affects(1) {
			t.Errorf("%s: %+v; on disk %+v", reason, got, read)
		}
		q.bytes, q.files = 0, 0
		_, err := r.j.Begin(t.Context(), 2, 0, nil)
		if r.ok(err); r.j.Env.Losses.Loss().Affects(2) || ReadLoss(r.j.Config, 2).Affects(2) || !ReadLoss(r.j.Config, 1).Affects(1) {
			t.Errorf("%s: the loss does not affect exactly the first epoch", reason)
		}
	}
}

// A new loss ends the wait at once; one that is known does not.
func TestAwaitLoss(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var losses store.LossTracker
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		time.AfterFunc(time.Second, func() { losses.RecordLoss(3, "no room") })
		known := losses.AwaitLoss(ctx, job.JournalLoss{})
		if known.Reason != "no room" || time.Since(began) != time.Second {
			t.Errorf("%+v after %v", known, time.Since(began))
		}
		if got := losses.AwaitLoss(ctx, known); got != known || ctx.Err() == nil {
			t.Errorf("%+v after %v", got, time.Since(began))
		}
	})
}

// What a checkpoint cannot save asks for no further one.
func TestLossAtCheckpoint(t *testing.T) {
	r := newRig(t)
	r.limit(r.j, 3<<20, 0)
	r.create("open", noise(2<<20))
	_, err := r.j.Begin(t.Context(), 1, 0, []Writer{{File: r.dir + "/open", Update: true}})
	if got := r.j.Env.Losses.Loss(); err != nil || !got.Affects(1) || got.NeedsCheckpoint(1) {
		t.Errorf("%+v, %v", got, err)
	}
}

// The files of the previous epoch make room before a larger one of the newest, and do not count against its rollback.
func TestOlderEpochMakesRoom(t *testing.T) {
	r := newRig(t)
	q := r.limit(r.j, 0, 0)
	r.create("1", noise(2<<20))
	r.create("2", noise(3<<20))
	var want map[string]string
	for _, epoch := range []uint64{1, 2} {
		r.begin(epoch)
		r.ok(r.j.Drop(1))
		want = snapshot(t, r.dir)
		r.unlink(fmt.Sprint(epoch))
	}
	q.bytes = 9 << 20
	if r.j.Volumes[0].Store.Space.Ease(); !r.j.Env.Losses.Loss().Affects(1) || r.j.Env.Losses.Loss().Affects(2) {
		t.Errorf("%+v", r.j.Env.Losses.Loss())
	}
	r.silently(2, "a", want)
}
