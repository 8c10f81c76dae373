package trial

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// locks has all hosts try to lock what the first one has locked. The journal does without locks, but programs may not.
func (t *trial) locks(ctx context.Context) bool {
	lock, unlock := Order{Step: lock, Dir: t.dir}, Order{Step: unlock}
	detail := "keep all others out"
	for i, w := range t.ways {
		if a, err := w.Do(ctx, lock); err != nil || i > 0 && !a.Had {
			detail = "do not keep " + w.Host + " out: lampause needs none, but SQLite and HDF5 may"
		}
	}
	if _, ended := t.all(ctx, Locks, unlock); !ended {
		return false
	}
	t.found = append(t.found, Finding{Check: Locks, Detail: detail})
	return true
}

// leases has all hosts try to begin a run of a batch job that lives on the first one.
func (t *trial) leases(ctx context.Context) bool {
	well := true
	for i, w := range t.ways {
		a, err := w.Do(ctx, Order{Step: claim, Dir: t.dir})
		if err == nil && i > 0 && !a.Had {
			err = fmt.Errorf("does not see that a job runs on %s", t.ways[0].Host)
		}
		if a.NoLocks {
			t.found = append(t.found, Finding{Check: Runs, Detail: "not here, which has no locks: batch jobs need --lam-dir"})
			return true
		}
		well = t.say(Runs, w.Host, err) && well
	}
	if _, ended := t.all(ctx, Runs, Order{Step: unlock}); ended && well && len(t.ways) > 1 {
		t.found = append(t.found, Finding{Check: Runs, Detail: "from all hosts"})
	}
	return well
}

// storm changes files and rolls them back, in several rounds.
func (t *trial) storm(ctx context.Context, long time.Duration) {
	began := time.Now()
	n := 0
	for ; n == 0 || time.Since(began) < long; n++ {
		if !t.round(ctx, n) {
			return
		}
	}
	on := fmt.Sprintf("on %d hosts", len(t.ways))
	if len(t.ways) == 1 {
		on = "on one host; how it is between hosts was not tried"
	}
	t.found = append(t.found, Finding{Check: Back, Detail: fmt.Sprintf("%d times, after %d changes of few names by %d processes %s",
		n*len(returns()), n*len(t.ways)*actors*changes*(2+len(returns())), len(t.ways)*actors, on)})
}

// returns are the epochs to which files go back in a round.
func returns() []job.Epoch { return []job.Epoch{2, 1, 1} }

// round runs one round, with two successive epochs.
func (t *trial) round(ctx context.Context, n int) bool {
	if _, ok := t.all(ctx, Back, Order{Step: open, Dir: filepath.Join(t.dir, fmt.Sprint(n)), Seed: rand.Uint64()}); !ok { //nolint:gosec // no secret
		return false
	}
	was := map[job.Epoch]map[string]string{}
	for _, e := range []job.Epoch{1, 2} {
		if !t.changed(ctx) {
			return false
		}
		if _, ok := t.all(ctx, Back, Order{Step: begin, Epoch: e}); !ok {
			return false
		}
		all, ok := t.all(ctx, Seen, Order{Step: look})
		if !ok {
			return false
		}
		was[e] = all[0].Files
		if !t.same(Seen, was[e], all, "sees other files than "+t.ways[0].Host) {
			return false
		}
	}
	for i, to := range returns() {
		if !t.changed(ctx) || !t.back(ctx, Order{Step: back, Epoch: to, Claim: fmt.Sprint(i)}, (n+i)%len(t.ways)) {
			return false
		}
		all, ok := t.all(ctx, Back, Order{Step: look})
		if !ok || !t.same(Back, was[to], all, "files are not as they were") {
			return false
		}
	}
	_, ok := t.all(ctx, Gone, Order{Step: end})
	return ok
}

func (t *trial) changed(ctx context.Context) bool {
	_, ok := t.all(ctx, Back, Order{Step: act})
	return ok
}

// back has one host put the files back. The others ask for the same, and find it done.
func (t *trial) back(ctx context.Context, o Order, by int) bool {
	if _, ok := t.all(ctx, Back, Order{Step: flush}); !ok {
		return false
	}
	_, err := t.ways[by].Do(ctx, o)
	if !t.say(Back, t.ways[by].Host, err) {
		return false
	}
	if _, ok := t.all(ctx, Back, o); !ok {
		return false
	}
	_, ok := t.all(ctx, Back, Order{Step: resume})
	return ok
}

// same compares what every host sees with how it was.
func (t *trial) same(check string, was map[string]string, is []Answer, what string) bool {
	for i, a := range is {
		if d := journal.Differences(was, a.Files); len(d) > 0 {
			return t.say(check, t.ways[i].Host, fmt.Errorf("%s: %s", what, strings.Join(d, ", ")))
		}
	}
	return true
}

// leave removes what the trial made, and remembers that it went well with several hosts.
func (t *trial) leave(ctx context.Context, dir string) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), cleanUp)
	defer stop()
	o := Order{Step: leave, Dir: dir}
	if slices.ContainsFunc(t.found, func(f Finding) bool { return f.Why != "" }) {
		for _, w := range t.ways {
			_, _ = w.Do(ctx, Order{Step: end}) // a host that does not answer cleans up when the conversation ends
		}
	} else if len(t.ways) > 1 {
		o.By = "files go back here, as lam doctor --files found out from " + t.hosts()
	}
	a, err := t.ways[0].Do(ctx, o)
	if err == nil && len(a.Notes) > 0 {
		err = fmt.Errorf("journals stayed: %s", strings.Join(a.Notes, ", "))
	}
	t.say(Gone, t.ways[0].Host, err)
}

func (t *trial) hosts() string {
	var names []string
	for _, w := range t.ways {
		names = append(names, w.Host)
	}
	return strings.Join(names, ", ")
}
