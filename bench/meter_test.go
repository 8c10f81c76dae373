package bench

import (
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// between is a period in milliseconds since the start of disturbedSteps.
func between(from, to int64) period { return period{time.UnixMilli(from), time.UnixMilli(to)} }

// disturbedSteps take 2 ms each for six seconds, but stand still from 1000 to 1500 ms, and take twice as
// long from 3000 to 3800 ms.
func disturbedSteps() (all ticks) {
	for ms := int64(0); ms <= 6000; ms += 2 {
		if ms > 1000 && ms <= 1500 || ms > 3000 && ms < 3800 && ms%4 != 0 {
			continue
		}
		all = append(all, tick{int64(len(all)), time.UnixMilli(ms)})
	}
	return all
}

func TestLostWork(t *testing.T) {
	all := disturbedSteps()
	for name, c := range map[string]struct {
		period
		want float64
	}{
		"nothing":                   {between(101, 899), 0},
		"a stop":                    {between(900, 2000), 0.5},
		"a stop that has begun":     {between(1200, 2000), 0.5},
		"a stop that has not ended": {between(900, 1200), 0.5},
		"slower steps":              {between(2500, 4000), 0.4},
		"both":                      {between(0, 6000), 0.9},
	} {
		during, err := all.around(c.period)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got := during.lost(0.002); math.Abs(got-c.want) > 1e-9 {
			t.Errorf("%s: %v s are lost, want %v", name, got, c.want)
		}
	}
	for _, p := range []period{between(-1, 100), between(5000, 6001), between(100, 100)} {
		if during, err := all.around(p); err == nil {
			t.Errorf("%d ticks for %v", len(during), p)
		}
	}
}

func TestStepTime(t *testing.T) {
	for name, c := range map[string]struct {
		calm []period
		want float64 // 0 is a refusal
	}{
		"calm periods":        {[]period{between(0, 600), between(2000, 2600)}, 0.002},
		"a whole job":         {[]period{between(0, 6000)}, 0.002},
		"only the slow steps": {[]period{between(3000, 3600)}, 0.004},
		"too short":           {[]period{between(0, 299)}, 0},
		"after the end":       {[]period{between(6000, 7000)}, 0},
	} {
		if got, err := disturbedSteps().stepTime(c.calm); math.Abs(got-c.want) > 1e-12 || (err != nil) != (c.want == 0) {
			t.Errorf("%s: %v, %v; want %v", name, got, err, c.want)
		}
	}
}

func TestFiguresOfReadings(t *testing.T) {
	m := &metered{stepJob: stepJob{mb: 100}, calm: []period{between(2000, 2600)}}
	f, err := m.evaluate(disturbedSteps(),
		reading{period: between(900, 2000), faults: 51200, read: 3 * megabyte, held: 400 * megabyte, estimate: 125 * time.Millisecond},
		reading{period: between(2900, 4000), faults: 512, held: 50 * megabyte})
	if err != nil {
		t.Fatal(err)
	}
	got := map[string][]float64{}
	for name, s := range f {
		got[name] = s.Values
	}
	if d := cmp.Diff(map[string][]float64{
		calmStep: {2}, lostWork: {0.5, 0.4}, longestStep: {0.502, 0.004}, pageFaults: {1, 0.01},
		copiesHeld: {2, 0.25}, megabytesIn: {3, 0}, estimated: {0.25},
	}, got, cmpopts.EquateApprox(0, 1e-9)); d != "" {
		t.Error(d)
	}
}

func TestAccounts(t *testing.T) {
	for _, c := range []struct {
		read func(string) (account, error)
		text string
		want account // without an epoch, a refusal
	}{
		{batchAccount, `[{"checkpoint":{"epoch":3},"cost_ns":2000000}]`, account{3, 2 * time.Millisecond}},
		{batchAccount, `[]`, account{}},
		{clusterAccount, `{"epoch":2}`, account{epoch: 2}},
		{clusterAccount, `{"epoch":2,"cost_ms":1.5,"cost_epoch":2}`, account{2, 1500 * time.Microsecond}},
		{clusterAccount, `{"epoch":2,"cost_ms":1.5,"cost_epoch":1}`, account{epoch: 2}},
		{clusterAccount, `no job`, account{}},
	} {
		if got, err := c.read(c.text); got != c.want || (err != nil) != (c.want.epoch == 0) {
			t.Errorf("%s: %+v, %v; want %+v", c.text, got, err, c.want)
		}
	}
}

// Neither the first checkpoint counts, nor one beside which lampause has taken its own.
func TestLaterCheckpoints(t *testing.T) {
	t.Parallel()
	epochs := []job.Epoch{1, 3, 4}
	m := &metered{
		checkpoint: func(context.Context) error { return nil },
		account: func(context.Context) (a account, _ error) {
			a, epochs = account{epochs[0], time.Duration(epochs[0])}, epochs[1:]
			return a, nil
		},
	}
	if got, err := m.checkpoints(t.Context(), 1); err != nil || len(got) != 1 || got[0].estimate != 4 {
		t.Errorf("%+v, %v; want the reading of epoch 4", got, err)
	}
}

func TestCostVerdicts(t *testing.T) {
	figures := func(faults, copies float64, estimate ...float64) findings {
		return findings{
			pageFaults: Summarize([]float64{faults}), copiesHeld: Summarize([]float64{copies}), estimated: Summarize(estimate),
		}
	}
	for name, c := range map[string]struct {
		ours findings
		want string
	}{
		"at the targets":  {figures(0.05, 1.1, 0.7), "met met met"},
		"beyond them":     {figures(0.06, 2, 0.69), "missed missed missed"},
		"a high estimate": {figures(0, 0, 1.6), "met met missed"},
		"no estimate":     {figures(0, 0), "met met missed"},
	} {
		s := new(rows)
		costs{s, c.ours}.rewriting("here")
		var verdicts []string
		for _, row := range s.list {
			verdicts = append(verdicts, strings.Fields(row.Verdict)...)
		}
		if got := strings.Join(verdicts, " "); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

// The program ends well by itself, and with 3 if one word of its memory was changed from outside.
func TestStepChecksItsMemory(t *testing.T) {
	tier.Cluster(t)
	progtest.NeedMPI(t)
	j := stepJob{filepath.Join(t.TempDir(), step), 11, fewPercent}
	if err := Build(t.Context(), filepath.Dir(j.program), step); err != nil {
		t.Fatal(err)
	}
	for _, harm := range []bool{false, true} {
		err := j.plainly(func(ctx context.Context, m *metered) error {
			if harm {
				flipBit(t, m.ranks[1], j.mb*megabyte)
			}
			all, err := m.finish(ctx)
			if err == nil && (len(all) < 2 || all.last().step != int64(len(all)-1)) {
				return errors.New("not every step has a tick")
			}
			return err
		})(t.Context(), t.TempDir())
		if (err != nil) != harm || harm && !strings.Contains(err.Error(), "is wrong after") {
			t.Errorf("with harm %v: %v", harm, err)
		}
	}
}

// flipBit changes the last byte of the mapping of a process that has so many bytes.
func flipBit(t *testing.T, pid, size int) {
	t.Helper()
	maps, err := procfs.Maps(pid)
	i := slices.IndexFunc(maps, func(m procfs.Map) bool { return m.End-m.Start == uint64(size) })
	if i < 0 {
		t.Fatalf("no mapping of %d bytes: %v", size, err)
	}
	memory, err := os.OpenFile(procfs.Path(pid, "mem"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer memory.Close()
	b, at := []byte{0}, int64(maps[i].End-1)
	if _, err = memory.ReadAt(b, at); err == nil {
		_, err = memory.WriteAt([]byte{b[0] ^ 1}, at)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestCostParts sees that the parts give their figures, whatever they are.
func TestCostParts(t *testing.T) {
	tier.Cluster(t)
	progtest.NeedMPI(t)
	bin := t.TempDir()
	if err := progtest.Programs(t.Context(), "..", bin); err != nil {
		t.Fatal(err)
	}
	parts, want := "cost-node", 1
	if tier.Turn(t, "the other parts of cost") {
		parts, want = "cost-meter cost-node cost-cluster cost-move", 8
	}
	s := &Suite{Lam: filepath.Join(bin, "lam"), Rounds: 1, CostMB: 20, Parts: strings.Fields(parts)}
	r, err := s.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	measured := 0
	for _, row := range r.Rows() {
		if strings.HasPrefix(row.Name, "work lost") && row.Sample.N == 1 {
			measured++
		}
	}
	if measured != want {
		t.Errorf("%d figures of lost work, want %d: %+v", measured, want, r.Rows())
	}
}
