package eval

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lampause/lampause/bench"
)

// Plan says what is measured, and where. Run completes it.
type Plan struct {
	Lam      string   // the lam program; lamd stands next to it
	Programs []string // as "cg.A"
	NPBBin   string   // where NASA's programs are, an absolute path; empty: ours are built
	MPI      bench.Library
	Nodes    []int   // empty: the powers of two from 2 to 16 that there is room for
	PerNode  int     // ranks; more than one only on hosts
	Rounds   int     // runs of each kind
	Booted   *Booted // nil: a cluster is booted inside this machine for each number of nodes

	// Work is an empty directory that all nodes see, by an absolute path. Programs are built
	// and run in it.
	Work string

	Tell func(Progress) // is called before every run
}

// Progress says which run begins.
type Progress struct {
	Done, All int           // runs
	What      string        // "cg.A on 2, round 1: own launcher"
	Left      time.Duration // a guess; 0: none yet
}

// Run measures. With an error it also returns what it has, which may be no case at all.
//
// Expected errors: bench.ErrTooFewCores, ErrTooFewNodes, ErrBusy, mpich.ErrMissing; a program
// did not verify; those of the commands; the context's.
func (p *Plan) Run(ctx context.Context) (Result, error) {
	began := time.Now()
	r := Result{Version: Version, Machine: bench.ThisMachine(), Cluster: p.describe(), Rounds: p.Rounds}
	if err := p.chooseNodes(ctx); err != nil {
		return r, err
	}
	var trials []*trial
	for _, name := range p.Programs {
		for _, n := range p.Nodes {
			c := &Case{Program: name, NPB: p.NPBBin != "", Nodes: n, Ranks: n * p.PerNode}
			found, err := p.provide(ctx, c)
			if err != nil {
				return Result{}, err
			}
			if r.Cases = append(r.Cases, c); found != nil {
				c.MPI = found.mpi.Name
				trials = append(trials, &trial{Case: c, program: *found, work: p.Work})
			}
		}
	}
	if len(trials) == 0 {
		return Result{}, fmt.Errorf("nothing can be measured: %s nodes: %s", r.Cases[0].Name(), r.Cases[0].Missing[0])
	}
	var err error
	for _, n := range p.Nodes {
		if err = p.onNodes(ctx, n, trials); err != nil {
			r.Stopped = err.Error()
			break
		}
	}
	r.TookS = time.Since(began).Seconds()
	return r, err
}

// chooseNodes fills in Nodes, or refuses them.
func (p *Plan) chooseNodes(ctx context.Context) error {
	most, beyond, err := p.room(ctx)
	if err != nil {
		return err
	}
	if len(p.Nodes) == 0 {
		for n := 2; n <= min(most, 16); n *= 2 {
			p.Nodes = append(p.Nodes, n)
		}
	}
	if len(p.Nodes) == 0 {
		p.Nodes = []int{1}
	}
	p.Nodes = slices.Compact(slices.Sorted(slices.Values(p.Nodes)))
	if n := slices.Max(p.Nodes); n > most {
		return fmt.Errorf("%d nodes: %w", n, beyond)
	}
	return nil
}

// onNodes does the trials on n nodes. Each round has all of them, so that a slow quarter
// of an hour shows as noise in many trials and does not bias one.
func (p *Plan) onNodes(ctx context.Context, n int, all []*trial) (err error) {
	s, err := p.enter(ctx, n)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.leave(ctx)) }()
	for round := range p.Rounds {
		for _, t := range all {
			if t.Nodes != n {
				continue
			}
			t.site = s
			tell := func(kind string) {
				now := progress(all, p.Rounds)
				now.What = fmt.Sprintf("%s, round %d: %s", t.Name(), round+1, kind)
				p.Tell(now)
			}
			if err := t.round(ctx, round, tell); err != nil {
				return fmt.Errorf("%s nodes: %w", t.Name(), err)
			}
		}
	}
	return nil
}

// progress counts the runs. Those of a trial that has had none are guessed to take as
// long as those of the others.
func progress(trials []*trial, rounds int) Progress {
	p := Progress{All: len(trials) * rounds * runsInRound}
	var sum time.Duration
	begun := 0
	for _, t := range trials {
		if p.Done += t.runs; t.runs > 0 {
			each := t.spent / time.Duration(t.runs)
			p.Left += each * time.Duration(rounds*runsInRound-t.runs)
			sum, begun = sum+each, begun+1
		}
	}
	if begun > 0 {
		p.Left += sum / time.Duration(begun) * time.Duration((len(trials)-begun)*rounds*runsInRound)
	}
	return p
}
