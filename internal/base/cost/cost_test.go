package cost

import (
	"testing"
	"time"
)

const ms, s, m = time.Millisecond, time.Second, time.Minute

func TestTotal(t *testing.T) {
	for name, c := range map[string]struct {
		parts Parts
		want  time.Duration
	}{
		"a stall alone":                  {Parts{Stall: s}, s},
		"a slow disk costs nothing":      {Parts{Stall: s, Wall: m, CPU: 2 * s}, 3 * s},
		"many nodes work at once":        {Parts{Stall: s, Wall: 4 * s, CPU: m}, 5 * s},
		"the kernel's share":             {Parts{Wall: m, CPU: s, Bytes: 4e9}, s + 4*kernelPerGB},
		"which is bounded, too":          {Parts{Wall: s, Bytes: 1e12}, s},
		"ranks waited for most of it":    {Parts{Stall: 7 * s, Wall: 8 * s, CPU: 4 * s}.Without(6 * s), 8 * s},
		"ranks waited for all of it":     {Parts{Stall: 7 * s, Wall: 5 * s, CPU: 4 * s, Bytes: 1e9}.Without(6 * s), 7 * s},
		"old images are removed at last": {Parts{Stall: s, Wall: s, CPU: 500 * ms}.Plus(Parts{Wall: s, CPU: s}), 2500 * ms},
	} {
		if got := c.parts.Total(); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestInterval(t *testing.T) {
	one := func(cost time.Duration) Account { return Account{}.Charge(0, cost) }
	burst := Account{}
	for i := range time.Duration(50) {
		burst = burst.Charge(i*s, s)
	}
	for name, c := range map[string]struct {
		account    Account
		life, want time.Duration
	}{
		"none yet":                       {Account{}, NodeLife, 30 * s},
		"nobody notices them":            {one(50 * ms), NodeLife / 4, 30 * s},
		"1 % of the run time":            {one(1400 * ms), NodeLife / 4, 140 * s},
		"a full node":                    {one(160 * s), NodeLife, 16000 * s},
		"1,000 nodes, much memory":       {one(m), NodeLife / 1000, 1945 * s},
		"nodes die all the time":         {one(5 * s), 10 * m, 77 * s},
		"nodes die faster than that":     {one(5 * s), m, 30 * s},
		"the one before is paid for":     {one(4*s).Charge(400*s, s), NodeLife, 100 * s},
		"a long pause earns no credit":   {one(s).Charge(60*m, s), NodeLife, 100 * s},
		"an early one":                   {one(4*s).Charge(100*s, s), NodeLife, 400 * s},
		"a cheap one forgives no debt":   {one(10*s).Charge(10*s, 100*ms), NodeLife, 1000 * s},
		"it was stored, too":             {one(s).Add(2 * s), NodeLife, 300 * s},
		"a burst of requests is bounded": {burst, NodeLife, 300 * s},
	} {
		if got := c.account.Interval(30*s, c.life); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestAfter(t *testing.T) {
	trace := Trace{{}, {s, 2 * s}, {2 * s, 3 * s}, {4 * s, 3500 * ms}}
	for from, want := range map[time.Duration]Parts{
		0:         {Wall: 4 * s, CPU: 3500 * ms},
		s:         {Wall: 3 * s, CPU: 1500 * ms},
		1500 * ms: {Wall: 2500 * ms, CPU: s},
		5 * s:     {},
	} {
		if got := trace.After(from); got != want {
			t.Errorf("after %v: %+v, want %+v", from, got, want)
		}
	}
}

func TestRecord(t *testing.T) {
	const work = 30 * ms
	trace := Record(func() {
		for start := OwnCPU(); OwnCPU()-start < work; {
			continue
		}
	})
	if got := trace.After(0); got.CPU < work || got.Wall <= 0 {
		t.Errorf("%+v", got)
	}
}
