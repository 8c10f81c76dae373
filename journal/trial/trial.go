// Package trial finds out whether files go back on a file system: processes on several hosts
// change a few names in a new directory at the same time, and one host rolls the
// directory back. Every host must then see the same files. Run drives the trial, and a
// Host carries out its steps on each host.
package trial

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"
)

const (
	// Usual is the time after which no new round begins.
	Usual   = 20 * time.Second
	most    = 50 * time.Second // for all rounds
	cleanUp = 10 * time.Second
)

// Way has one host carry out an order.
type Way struct {
	Host string
	Do   func(context.Context, Order) (Answer, error)
}

// Finding is what came out of a part of a trial.
type Finding struct {
	Check  string
	Host   string // "": all
	Why    string // why it does not work; "" when it does
	Detail string
}

// The parts of a trial.
const (
	Place = "a directory to try it in"
	Seen  = "files are seen"
	Locks = "file locks"
	Runs  = "running jobs are seen"
	Back  = "files go back"
	Gone  = "nothing is left"
)

// trial is one run of the test, by some hosts in a directory.
type trial struct {
	ways  []Way
	dir   string
	found []Finding
}

// Run tests whether files below dir are rolled back correctly when the hosts change them
// concurrently. It takes slightly more than long, at most a minute. It leaves nothing behind but a
// record of success with several hosts, after which jobs in dir get no more warning.
func Run(ctx context.Context, dir string, long time.Duration, ways []Way) []Finding {
	t := &trial{ways: ways}
	within, stop := context.WithTimeout(ctx, most)
	defer stop()
	a, err := ways[0].Do(within, Order{Step: settle, Dir: dir})
	if t.dir = a.Dir; t.say(Place, ways[0].Host, err) && t.locks(within) && t.leases(within) {
		t.storm(within, long)
	}
	t.leave(ctx, dir)
	return t.found
}

// say notes an error as a finding, and returns whether there was none.
func (t *trial) say(check, host string, err error) bool {
	if err != nil {
		t.found = append(t.found, Finding{Check: check, Host: host, Why: err.Error()})
	}
	return err == nil
}

// all gives every host the same order at once, and reports whether all could do it.
func (t *trial) all(ctx context.Context, check string, o Order) ([]Answer, bool) {
	answers, errs := make([]Answer, len(t.ways)), make([]error, len(t.ways))
	var wg sync.WaitGroup
	for i, w := range t.ways {
		wg.Go(func() {
			o := o
			o.Seed += uint64(i)
			answers[i], errs[i] = w.Do(ctx, o)
		})
	}
	wg.Wait()
	well := true
	for i, err := range errs {
		if err != nil {
			err = fmt.Errorf("%s: %w", o.Step, err)
		}
		well = t.say(check, t.ways[i].Host, err) && well
		if notes := answers[i].Notes; err == nil && len(notes) > 0 {
			well = t.say(check, t.ways[i].Host, fmt.Errorf("%s", strings.Join(notes, "; ")))
		}
	}
	return answers, well
}
