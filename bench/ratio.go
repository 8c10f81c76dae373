package bench

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// Launch compares starting a program that does nothing, in milliseconds.
type Launch struct {
	LamMS  Sample `json:"lam_ms"`
	LoopMS Sample `json:"hydra_ms"`
}

// Comparison is a figure that a program measures of itself, in turns under lampause and
// under the own launcher of its MPI.
type Comparison struct {
	What string  `json:"what"`
	Unit string  `json:"unit"`
	Near bool    `json:"near"` // all ranks on one node
	Ways []Timed `json:"ways"` // lampause, its baseline, others
}

// Timed is what a program measured in one way to run it.
type Timed struct {
	Name   string `json:"name"`
	Note   string `json:"note,omitempty"`
	Sample Sample `json:"sample"`
}

// launch measures starting `true`, in turns.
func (s *Suite) launch(ctx context.Context) error {
	var ours, theirs []float64
	for range s.Rounds * 2 {
		o, err := s.runLam(ctx, lamArgs(s.Ranks, 1, "off", "true"))
		if err != nil {
			return err
		}
		h, err := s.runLoop(ctx, s.Ranks, "true")
		if err != nil {
			return err
		}
		ours, theirs = append(ours, Millis(o.Elapsed)), append(theirs, Millis(h.Elapsed))
	}
	s.result.Launch = &Launch{LamMS: Summarize(ours), LoopMS: Summarize(theirs)}
	return nil
}

// compareNear and compareFar compare messages and kernels of every library, with all
// ranks on one node and with each on its own.
func (s *Suite) compareNear(ctx context.Context) error { return s.compareAll(ctx, true) }
func (s *Suite) compareFar(ctx context.Context) error  { return s.compareAll(ctx, false) }

func (s *Suite) compareAll(ctx context.Context, near bool) error {
	if s.Ranks < 2 {
		return errors.New("needs two cores")
	}
	for _, l := range libraries() {
		programs := append([]string{Trips}, s.Kernels...)
		if err := l.Build(ctx, s.dir, programs...); err != nil {
			return err
		}
		ways, where := s.far(l), "ranks on nodes of their own"
		if near {
			ways, where = s.near(l), "ranks of one node"
		}
		for _, program := range programs {
			found, err := s.compare(ctx, ways, program)
			if err != nil {
				return fmt.Errorf("%s: %w", l.Name, err)
			}
			for _, c := range found {
				c.What, c.Near = fmt.Sprintf("%s, %s, %s", c.What, l.Name, where), near
				s.result.Compared = append(s.result.Compared, c)
			}
		}
	}
	return nil
}

// compare runs a program in turns in all ways; the first way changes from round to round.
func (s *Suite) compare(ctx context.Context, ways []way, program string) ([]Comparison, error) {
	n := s.Ranks
	if program == Trips {
		n = 2
	}
	var out []Comparison
	for round := range s.Rounds {
		for i := range ways {
			w := (i + round) % len(ways)
			o, err := ways[w].run(ctx, n, s.path(program))
			if err != nil {
				return nil, fmt.Errorf("%s, %s: %w", program, ways[w].name, err)
			}
			found := figures(program, o)
			if out == nil {
				out = make([]Comparison, len(found))
			}
			if len(found) == 0 || len(found) != len(out) {
				return nil, fmt.Errorf("%s, %s: not the figures of the run before in %q", program, ways[w].name, o.Stdout)
			}
			for k, f := range found {
				if out[k].Ways == nil {
					out[k] = Comparison{What: f.what, Unit: f.unit, Ways: make([]Timed, len(ways))}
				}
				t := &out[k].Ways[w]
				t.Name, t.Note, t.Sample = ways[w].name, ways[w].note, Summarize(append(t.Sample.Values, f.value))
			}
		}
	}
	return out, nil
}

// measured is a figure that a program reports.
type measured struct {
	what, unit string
	value      float64
}

func oneWay(bytes int) string { return fmt.Sprintf("%d bytes one way", bytes) }

// figures reads what a program measured: Trips the time of messages, others their own.
func figures(program string, o Outcome) []measured {
	if program != Trips {
		if v, ok := o.Seconds(); ok {
			return []measured{{program, "s", v}}
		}
		return nil
	}
	var out []measured
	for line := range strings.Lines(o.Stdout) {
		var bytes int
		var us float64
		if n, _ := fmt.Sscanf(line, "%d bytes: %f us", &bytes, &us); n == 2 {
			out = append(out, measured{oneWay(bytes), "us", us})
		}
	}
	return out
}
