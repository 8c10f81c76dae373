package fabriccheck

import (
	"context"
	"strings"
	"sync"
)

// Host is the way to the End of a host.
type Host struct {
	Name string
	Do   func(context.Context, Order) Answer
}

// Pair is a check between two hosts.
type Pair struct {
	Hosts [2]Host
	Ports [2]string // what each host has opened, for people
	Last  [2]Answer
}

// TryVerbs connects two queue pairs, and sends data both ways.
func (p *Pair) TryVerbs(ctx context.Context, settings []string) {
	p.runRound(ctx, Order{Start: true, Settings: settings})
}

// TrySite exchanges checked data over the site's libfabric, closes it, and does both again.
func (p *Pair) TrySite(ctx context.Context, settings []string) {
	p.runRound(ctx, Order{Start: true, Site: true, Settings: settings})
	p.runRound(ctx, Order{})
}

// runRound has the ends open their ports, gives each the address of the other, and waits for their third step.
func (p *Pair) runRound(ctx context.Context, open Order) {
	p.runStep(ctx, open, open)
	var addresses [2]string
	for i, a := range p.Last {
		if a.Line != "" && !p.Failed() || open.Start {
			addresses[i], p.Ports[i], _ = strings.Cut(a.Line, " ")
		}
	}
	p.runStep(ctx, Order{Line: addresses[1]}, Order{Line: addresses[0]})
	p.runStep(ctx, Order{}, Order{})
}

// runStep gives both ends their orders at once, unless an earlier step has failed.
func (p *Pair) runStep(ctx context.Context, orders ...Order) {
	if p.Failed() {
		return
	}
	var wg sync.WaitGroup
	for i, h := range p.Hosts {
		wg.Go(func() { p.Last[i] = h.Do(ctx, orders[i]) })
	}
	wg.Wait()
}

// Failed reports whether a step has had a problem.
func (p *Pair) Failed() bool { return p.Last[0].Problem != "" || p.Last[1].Problem != "" }

// Describe names the port and the problem of each host.
func (p *Pair) Describe() string { return p.describeEnd(0) + "; " + p.describeEnd(1) }

func (p *Pair) describeEnd(i int) string {
	text := p.Hosts[i].Name
	if p.Ports[i] != "" {
		text += " with " + p.Ports[i]
	}
	if p.Last[i].Problem != "" {
		text += ": " + p.Last[i].Problem
	}
	return text
}

// Problem says what has failed and where, once if both hosts say the same.
func (p *Pair) Problem() string {
	for i, a := range p.Last {
		if other := p.Last[1-i].Problem; other == "" || other == a.Problem {
			return p.describeEnd(i)
		}
	}
	return p.Describe()
}

// Provider returns the name of the provider that the first host has opened for TrySite.
func (p *Pair) Provider() string {
	name, _, _ := strings.Cut(p.Ports[0], " ")
	return name
}

// Library returns the path of the libfabric that the first host has loaded for TrySite.
func (p *Pair) Library() string {
	_, version, _ := strings.Cut(p.Ports[0], ", libfabric ")
	_, path, _ := strings.Cut(version, " in ")
	return path
}
