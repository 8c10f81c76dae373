package lead

import (
	"slices"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// TestContacts: a job that needs its mpirun gets leases for as long as it may be alone after
// the moment that a word of this very leader proves.
func TestContacts(t *testing.T) {
	const limit = time.Minute
	now := time.Hour
	c := newContacts(7)
	c.now = func() time.Duration { return now }
	j := &scheduler.Job{ID: 3, State: job.Running, Spec: job.Spec{NoQuorum: limit}}
	expect := func(what string, may, over bool) {
		t.Helper()
		if got := c.may(j.ID, &j.Spec); got != may {
			t.Errorf("%s: leases %t", what, got)
		}
		if got := c.over(j); got != over {
			t.Errorf("%s: to be ended %t", what, got)
		}
	}
	expect("nobody was heard", false, false)
	c.hear(j, control.Word{Term: 6, At: now + limit})
	expect("a word of a former leader", false, false)
	w := c.hear(j, control.Word{})
	expect("the first word was not said again", false, false)
	now += limit / 2
	c.hear(j, w)
	expect("said again", true, false)
	now += limit / 2
	expect("the last moment", true, false)
	if now++; w.Term != 7 {
		t.Errorf("%+v", w)
	}
	c.hear(j, w) // comes late, or once more
	expect("an old word", false, true)
	j.Suspended = true
	expect("suspended", false, false)
	j.Suspended = false
	now += limit
	expect("resumed", false, false)
	now++
	expect("resumed, and still nobody is there", false, true)
	j.Spec.NoQuorum = 0
	expect("needs no mpirun", true, false)
}

// TestContactsAfterSleep: mpirun slept as well, and gets the time to speak again. The ranks
// stand still until then.
func TestContactsAfterSleep(t *testing.T) {
	now := time.Hour
	c := newContacts(7)
	c.now = func() time.Duration { return now }
	j := &scheduler.Job{ID: 3, State: job.Running, Spec: job.Spec{NoQuorum: time.Minute}}
	for i := range 3 {
		c.hear(j, c.hear(j, control.Word{}))
		c.wake()
		if c.over(j) || !c.may(3, &j.Spec) {
			t.Errorf("%d: mpirun is there", i)
		}
		now += time.Hour
		c.wake()
		if c.over(j) || c.may(3, &j.Spec) {
			t.Errorf("%d: to be ended %t right after the sleep, leases %t", i, c.over(j), c.may(3, &j.Spec))
		}
	}
	for range 61 {
		now += contactLook
		c.wake()
	}
	if !c.over(j) {
		t.Error("waits for ever")
	}
}

// TestAwaited: an ended job may run again when its mpirun knows the end, or has given it up.
func TestAwaited(t *testing.T) {
	now := time.Hour
	l := New(Config{})
	j := &scheduler.Job{ID: 3, State: job.Done, Spec: job.Spec{NoQuorum: time.Minute}}
	if !l.Awaited(j) {
		t.Error("who does not lead cannot know")
	}
	tm := newTerm(1, nil, nil, lamdtest.Log(t))
	tm.contacts.now = func() time.Duration { return now }
	l.set(tm)
	if now += 2 * time.Minute; !l.Awaited(j) {
		t.Error("this leader has only just begun to count")
	}
	if now += time.Minute + leaseOver; !l.Awaited(j) {
		t.Error("its mpirun is just about to give up")
	}
	if now += 2 * contactLook; l.Awaited(j) {
		t.Error("its mpirun has given up")
	}
	j.Spec.NoQuorum = 0
	if now = 0; l.Awaited(j) {
		t.Error("its mpirun knows the end")
	}
}

// TestLimit: a word says how long ranks may compute after it, also those of a pod that is
// still to start.
func TestLimit(t *testing.T) {
	c := newContacts(7)
	j := &scheduler.Job{ID: 3, State: job.Running, Spec: job.Spec{NoQuorum: time.Minute}, Epochs: []scheduler.Epoch{{Epoch: 4}}}
	if w := c.hear(j, control.Word{}); w.Limit != time.Minute+leaseOver || w.Epoch != 4 {
		t.Errorf("%+v", w)
	}
	j.State = job.Starting
	if w := c.hear(j, control.Word{}); w.Limit != time.Minute+leaseOver+startOver {
		t.Errorf("not started yet: %+v", w)
	}
	j.Spec.NoQuorum = 0
	if w := c.hear(j, control.Word{}); w.Limit != 0 {
		t.Errorf("needs no mpirun: %+v", w)
	}
}

// TestNothingBeginsWithoutMpirun: neither pods, which begin with a lease, nor recoveries, of
// which there may be only so many.
func TestNothingBeginsWithoutMpirun(t *testing.T) {
	j := &scheduler.Job{ID: 3, Spec: job.Spec{NoQuorum: time.Minute}}
	s := &replica{st: scheduler.State{Jobs: map[job.ID]*scheduler.Job{3: j}}}
	l := New(Config{Scheduler: s})
	tm := newTerm(1, nil, nil, lamdtest.Log(t))
	l.set(tm)
	start := []conduct.Action{conduct.StartPod{Job: 3, Spec: podapi.PodSpec{Spec: j.Spec}}, conduct.StartPod{Job: 4}}
	again := scheduler.Command{Recover: &scheduler.Recover{Job: 3}}
	if left := tm.holdStarts(slices.Clone(start)); len(left) != 1 || len(tm.queue) != 1 {
		t.Errorf("%d pods start, %d answers", len(left), len(tm.queue))
	}
	if err := l.propose(t.Context(), again); apierror.CodeOf(err) != apierror.Unavailable || len(s.applied) != 0 {
		t.Errorf("a recovery began: %v", err)
	}
	tm.contacts.hear(j, tm.contacts.hear(j, control.Word{}))
	if left := tm.holdStarts(start); len(left) != 2 {
		t.Errorf("only %d pods start", len(left))
	}
	if err := l.propose(t.Context(), again); err != nil || len(s.applied) != 1 {
		t.Errorf("no recovery: %v", err)
	}
}

// TestForsaken: only a job with a checkpoint can go on.
func TestForsaken(t *testing.T) {
	j := &scheduler.Job{ID: 3, Incarnation: 2, Spec: job.Spec{NoQuorum: time.Minute}}
	if e := forsaken(j); e.Code != job.ExitNoNodes || e.Keep || e.Incarnation != 2 || e.Reason == "" {
		t.Errorf("%+v", e)
	}
	j.Epochs = []scheduler.Epoch{{Epoch: 4}}
	if e := forsaken(j); e.Code != job.ExitCheckpoint || !e.Keep {
		t.Errorf("%+v", e)
	}
}
