package placement

import (
	"bytes"
	"maps"
	"os"
	"reflect"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/cpus"
)

// pages returns a range by the numbers of its pages.
func pages(start, end uint64) kernel.Range {
	return kernel.Range{Start: start * pageSize, End: end * pageSize}
}

func TestSample(t *testing.T) {
	const all = 1 << 14
	dense := []kernel.Range{pages(3, all)}
	for name, c := range map[string]struct {
		present            []kernel.Range
		node               func(page uint64) uint64
		runs, wrong, asked int // at most
	}{
		"one node":          {dense, func(uint64) uint64 { return 2 }, 1, 0, all / 128},
		"four threads":      {dense, func(p uint64) uint64 { return p / 4100 }, 4, 3 * cellPages, all / 40},
		"chunks of 256 KB":  {dense, func(p uint64) uint64 { return p / 64 % 3 }, all / 64, all / 200, all / 7},
		"interleaved":       {dense, func(p uint64) uint64 { return (p + 1) % 4 }, 1, 0, all / 7},
		"over seven nodes":  {dense, func(p uint64) uint64 { return p % 7 }, 1, 0, all / 7},
		"by weights":        {dense, func(p uint64) uint64 { return p % 4 / 3 }, 1, 0, all / 7},
		"huge, interleaved": {dense, func(p uint64) uint64 { return p / 512 % 2 }, all / 512, 0, all / 128},
		"sparse":            {[]kernel.Range{pages(7, 8), pages(900, 902), pages(1<<30, 1<<30+1)}, func(p uint64) uint64 { return p / 900 % 3 }, 3, 0, 12},
	} {
		asked, wrong := 0, 0
		runs := parse(sample(c.present, func(addrs []uint64) (nodes []int32) {
			for _, at := range addrs {
				if !slices.ContainsFunc(c.present, func(r kernel.Range) bool { return r.Contains(at) }) {
					t.Errorf("%s: asked for %x, which is not there", name, at)
				}
				nodes, asked = append(nodes, int32(c.node(at/pageSize))), asked+1
			}
			return nodes
		}).String())
		for _, r := range c.present {
			for node, pieces := range runs.byNode(r) {
				for _, page := range kernel.Pieces(pieces, pageSize) {
					if uint64(node) != c.node(page.Start/pageSize) {
						wrong++
					}
				}
			}
		}
		if len(runs) > c.runs || wrong > c.wrong || asked > c.asked {
			t.Errorf("%s: %d runs, %d wrong pages, %d questions; want at most %d, %d, %d", name, len(runs), wrong, asked, c.runs, c.wrong, c.asked)
		}
	}
	if runs := sample(dense, func(addrs []uint64) []int32 { return kernel.PageNodes(-1, addrs) }); runs != nil {
		t.Errorf("the kernel does not answer, and the runs are %q", runs)
	}
}

func TestMalformedRunsSayNothing(t *testing.T) {
	for _, text := range []string{"5", "5:", "x:1", "1:256", "1:0,", "-1:0", "1:0 4503599627370495:1"} {
		if runs := parse(text); runs != nil {
			t.Errorf("%q gives %q", text, runs)
		}
	}
}

// All data arrives once, also for nodes that this machine lacks.
func TestWrite(t *testing.T) {
	data := make([]byte, 9*pageSize+100)
	for i := range data {
		data[i] = byte(1 + i/pageSize)
	}
	got := make([]byte, 11*pageSize)
	err := parse("2:0 2:0,201 4:200").Write(pageSize, data, func(addr uint64, part []byte) error {
		for i, b := range part {
			got[int(addr)+i] += b
		}
		return nil
	})
	if err != nil || !bytes.Equal(got[pageSize:][:len(data)], data) {
		t.Errorf("other data has arrived; %v", err)
	}
	if err := parse("0:0").Write(0, data, func(uint64, []byte) error { return os.ErrClosed }); err == nil {
		t.Error("the error of a write is lost")
	}
}

func TestMisplaced(t *testing.T) {
	got := misplaced([]kernel.Range{pages(0, 15), pages(18, 40)}, parse("0:0 10:1 20:0,1"), parse("5:0 15:1 10:0,1"))
	if want := []kernel.Range{pages(10, 15), pages(18, 20)}; !slices.Equal(got, want) {
		t.Errorf("%x, want %x", got, want)
	}
}

func TestObjectViews(t *testing.T) {
	mapping := func(at, offset, n uint64) *image.Process {
		r := pages(at, at+n)
		return &image.Process{Maps: []image.Mapping{{Start: r.Start, End: r.End, Offset: offset * pageSize, Object: 1, Shared: true, Prot: unix.PROT_READ}}}
	}
	got := objectViews([]Process{{7, mapping(100, 4, 2)}, {8, mapping(200, 0, 10)}}, func(int) []kernel.Range {
		return []kernel.Range{pages(0, 1), pages(2, 8)}
	})
	want := []view{
		{8, []kernel.Range{pages(0, 1), pages(2, 4)}, 200 * pageSize, true},
		{7, []kernel.Range{pages(4, 6)}, 96 * pageSize, true},
		{8, []kernel.Range{pages(6, 8)}, 200 * pageSize, true},
	}
	if !reflect.DeepEqual(got[1], want) {
		t.Errorf("%v, want %v", got[1], want)
	}
}

// host has two processors in each node.
func host(nodes int) machine {
	h := machine{cpus: map[int]cpus.Set{}}
	for n := range nodes {
		h.cpus[n], h.memory = cpus.Set{2 * n, 2*n + 1}, append(h.memory, n)
	}
	return h
}

// threadWas is the nodes that a thread had, and its affinity now.
type threadWas struct {
	nodes    []int
	affinity uint64
}

func processOf(runs string, threads ...threadWas) image.Process {
	p := image.Process{Placement: &image.Placement{Pages: runs}}
	for i, t := range threads {
		p.Threads = append(p.Threads, image.Thread{TID: 1 + i, Affinity: []uint64{t.affinity}})
		p.Placement.Threads = append(p.Placement.Threads, image.ThreadNodes{Allowed: t.nodes, Last: t.nodes[len(t.nodes)-1]})
	}
	return p
}

func TestTranslate(t *testing.T) {
	unbound := threadWas{[]int{0, 1, 2, 3}, 0xff}
	for name, c := range map[string]struct {
		nodes      int
		usable     cpus.Set
		runs, want string
		threads    []threadWas
	}{
		"the same place":         {4, nil, "0:1 9:3", "0:1 9:3", []threadWas{{[]int{1}, 0x4}}},
		"another core":           {4, nil, "0:1 9:0,1,2,3", "0:3 9:0,3,2,1", []threadWas{{[]int{1}, 0x40}}},
		"unbound":                {4, nil, "0:2 9:0", "0:2 9:0", []threadWas{unbound}},
		"bound no longer":        {4, nil, "0:2", "0:2", []threadWas{{[]int{2}, 0xff}}},
		"unbound helpers":        {4, nil, "0:1", "0:0", []threadWas{unbound, {[]int{1}, 0x1}, unbound}},
		"the other half":         {4, nil, "0:0 9:1", "0:2 9:3", []threadWas{{[]int{0, 1}, 0xf0}}},
		"most threads of a node": {4, nil, "0:0", "0:2", []threadWas{{[]int{0}, 0x4}, {[]int{0}, 0x10}, {[]int{0}, 0x20}}},
		"fewer nodes":            {2, nil, "0:0 9:1 9:2 9:3", "0:0 18:1", []threadWas{{unbound.nodes, 0xf}}},
		"one node":               {1, nil, "0:1 9:2,3", "0:0", []threadWas{{[]int{1}, 0x1}}},
		"a spare's guess":        {4, cpus.Set{6, 7}, "0:0", "0:3", []threadWas{{[]int{0}, 0x1}}},
	} {
		m := &image.Manifest{Processes: []image.Process{processOf(c.runs, c.threads...)}}
		was := m.Processes[0].Placement
		for round := range 2 {
			if host(c.nodes).translate(m, c.usable); m.Processes[0].Placement.Pages != c.want || was.Pages != c.runs {
				t.Errorf("%s, round %d: %q, want %q; the original is %q", name, round, m.Processes[0].Placement.Pages, c.want, was.Pages)
			}
		}
	}
}

// Two ranks change places: so do their policies, and their parts of what they share.
func TestTranslatePoliciesAndObjects(t *testing.T) {
	m := &image.Manifest{
		Processes: []image.Process{processOf("0:0", threadWas{[]int{0}, 0x4}), processOf("0:1", threadWas{[]int{1}, 0x1})},
		Objects:   []image.Object{{Placement: &image.Placement{Pages: "0:0 8:1"}}},
	}
	const relative = unix.MPOL_BIND | unix.MPOL_F_RELATIVE_NODES
	a, b := &m.Processes[0], &m.Processes[1]
	a.Maps, b.Maps = []image.Mapping{{Object: 1}}, []image.Mapping{{Object: 1}}
	a.Threads[0].MemPolicy, b.Threads[0].MemPolicy = []uint64{unix.MPOL_BIND, 1}, []uint64{relative, 2}
	a.Placement.Policies = []image.MemoryPolicy{{Policy: []uint64{unix.MPOL_INTERLEAVE, 3}}, {Policy: []uint64{unix.MPOL_PREFERRED, 2}}}
	host(2).translate(m, nil)
	got := [][]uint64{a.Threads[0].MemPolicy, b.Threads[0].MemPolicy, a.Placement.Policies[0].Policy, a.Placement.Policies[1].Policy}
	if want := [][]uint64{{unix.MPOL_BIND, 2}, {relative, 2}, {unix.MPOL_INTERLEAVE, 3}, {unix.MPOL_PREFERRED, 1}}; !reflect.DeepEqual(got, want) {
		t.Errorf("policies are %v, want %v", got, want)
	}
	if got := m.Objects[0].Placement.Pages; got != "0:1 8:0" {
		t.Errorf("shared memory is at %q", got)
	}
}

func TestBindingKeepsItsSize(t *testing.T) {
	m := &image.Manifest{Processes: []image.Process{processOf("0:0", threadWas{[]int{0, 1}, 0x1})}}
	m.Processes[0].Threads[0].MemPolicy = []uint64{unix.MPOL_BIND, 3}
	for range 2 {
		host(2).translate(m, nil)
		if got := m.Processes[0].Threads[0].MemPolicy; !slices.Equal(got, []uint64{unix.MPOL_BIND, 3}) {
			t.Errorf("with processors on one node, the policy is %v", got)
		}
	}
}

func TestImageWithoutNodes(t *testing.T) {
	for want, thread := range map[string]image.Thread{
		"0:1":   {Affinity: []uint64{0xc}},
		"0:0":   {Affinity: []uint64{0xc}, MemPolicy: []uint64{unix.MPOL_BIND, 1}},
		"0:0,1": {Affinity: []uint64{0xf}, MemPolicy: []uint64{unix.MPOL_INTERLEAVE, 3}},
		"":      {Affinity: []uint64{0xf}},
	} {
		m := &image.Manifest{Processes: []image.Process{{Threads: []image.Thread{thread}}}}
		host(2).translate(m, nil)
		if p := m.Processes[0].Placement; (p == nil) != (want == "") || p != nil && p.Pages != want {
			t.Errorf("%+v, want %q", p, want)
		}
	}
}

func TestSeats(t *testing.T) {
	unbound := threadWas{[]int{0, 1}, 0xf}
	p := processOf("", unbound, threadWas{[]int{0}, 0x3}, unbound, unbound)
	if got, want := host(2).seats([]Process{{Image: &p}}), map[int]int{1: 2, 3: 3, 4: 2}; !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func anonymousProcess(advice ...string) *image.Process {
	return &image.Process{Maps: []image.Mapping{{End: 8 * hugeSize, Kind: image.MapAnon, Prot: unix.PROT_READ | unix.PROT_WRITE, Advice: advice}}}
}

func TestZeroes(t *testing.T) {
	// Blocks: mostly data; mostly zeroes; with a page missing.
	data, zeroes := []kernel.Range{pages(0, 500), pages(512, 513)}, []kernel.Range{pages(500, 512), pages(513, 1535)}
	recorded := []image.ThreadNodes{{}}
	for name, c := range map[string]struct {
		mode   string
		advice string
		was    *image.Placement
		want   []kernel.Range
	}{
		"small pages":       {"madvise", "", nil, nil},
		"refused":           {"always", "nh", nil, nil},
		"advised":           {"madvise", "hg", &image.Placement{}, []kernel.Range{pages(500, 512), pages(513, 1024)}},
		"perhaps only read": {"always", "", &image.Placement{SharedZeros: true, Threads: recorded}, zeroes[:1]},
		"of a release":      {"always", "", nil, zeroes[:1]},
		"on NUMA nodes":     {"never", "", &image.Placement{Threads: recorded}, zeroes},
	} {
		p := anonymousProcess(c.advice)
		p.Placement = c.was
		if got := zeroesToWrite(p, c.mode, true, data, zeroes); !slices.Equal(got, c.want) {
			t.Errorf("%s: %x, want %x", name, got, c.want)
		}
	}
}

func TestSmallBlocks(t *testing.T) {
	// Blocks: whole; on two nodes; sparse; sparse and begun.
	present, filled := []kernel.Range{pages(0, 1024), pages(1030, 1031), pages(1600, 1700)}, []kernel.Range{pages(1650, 1651)}
	p, runs := anonymousProcess(), parse("0:0 600:1")
	if got, want := smallBlocks(p, "always", runs, present, filled), []uint64{512 * pageSize, 1030 * pageSize}; !slices.Equal(got, want) {
		t.Errorf("%x, want %x", got, want)
	}
	if got := smallBlocks(p, "madvise", runs, present, filled); got != nil {
		t.Errorf("without advice: %x", got)
	}
	p.Attributes = map[string]int64{"no huge pages": 1}
	if got := smallBlocks(p, "always", nil, present, nil); len(got) != 4 {
		t.Errorf("with PR_SET_THP_DISABLE: %x", got)
	}
}
