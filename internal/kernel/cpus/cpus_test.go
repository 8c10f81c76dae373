package cpus

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/job"
)

// system writes what Linux tells of a machine: sockets of cores with threads, numbered
// as Linux does on most machines: first one thread of every core, then the others.
func system(t *testing.T, sockets, cores, threads int) string {
	t.Helper()
	dir := t.TempDir()
	write := func(text string, path ...string) {
		file := filepath.Join(append([]string{dir}, path...)...)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	all := sockets * cores
	for s := range sockets {
		var near Set
		for c := range cores {
			var siblings Set
			for i := range threads {
				siblings = append(siblings, s*cores+c+i*all)
			}
			near = append(near, siblings...)
			for _, id := range siblings {
				own := fmt.Sprintf("cpu/cpu%d", id)
				write(fmt.Sprint(s), own, "topology/physical_package_id")
				write(siblings.String(), own, "topology/core_cpus_list")
				write("1", own, "cache/index0/level")
				write("3", own, "cache/index3/level")
				write(fmt.Sprint(s*cores+c/2*2), own, "cache/index3/shared_cpu_list") // two cores share one
			}
		}
		slices.Sort(near)
		write(near.String(), fmt.Sprintf("node/node%d", s), "cpulist")
	}
	return dir
}

func set(t *testing.T, text string) Set {
	t.Helper()
	s, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestSetText(t *testing.T) {
	for text, want := range map[string]string{"": "", "3": "3", "0-3,8\n": "0-3,8", "5,1,2,2": "1-2,5", "7-7": "7"} {
		if got := set(t, text).String(); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
	for _, text := range []string{"a", "1-", "3-1", "-1", "0-5000", "1,,2"} {
		if s, err := Parse(text); err == nil {
			t.Errorf("%q: %v", text, s)
		}
	}
}

func TestSeats(t *testing.T) {
	two := system(t, 2, 4, 2) // cores 0-3 and 4-7, second threads 8-15
	for _, c := range []struct {
		name   string
		usable string
		bind   job.Binding
		want   []string
	}{
		{"cores", "0-15", job.Binding{To: job.Core}, []string{"0,8", "1,9", "2,10", "3,11", "4,12", "5,13", "6,14", "7,15"}},
		{"hwthreads", "0-3,8-9", job.Binding{To: job.HWThread}, []string{"0", "8", "1", "9", "2", "3"}},
		{"cores round the sockets", "0-7", job.Binding{To: job.Core, Round: job.Socket}, []string{"0", "4", "1", "5", "2", "6", "3", "7"}},
		{"two at a time", "0-7", job.Binding{To: job.Core, Round: job.Socket, Each: 2}, []string{"0", "1", "4", "5", "2", "3", "6", "7"}},
		{"two cores each", "0-7", job.Binding{To: job.Core, Cores: 2}, []string{"0-1", "2-3", "4-5", "6-7"}},
		{"three cores each, none over two sockets", "0-7", job.Binding{To: job.Core, Cores: 3, Round: job.Socket}, []string{"0-2", "4-6"}},
		{"more cores than there are", "0-7", job.Binding{To: job.Core, Cores: 9}, nil},
		{"what a control group leaves", "2-3,5", job.Binding{To: job.Core}, []string{"2", "3", "5"}},
		{"sockets", "0-15", job.Binding{To: job.Socket, Round: job.Socket}, []string{"0-3,8-11", "4-7,12-15", "0-3,8-11", "4-7,12-15", "0-3,8-11", "4-7,12-15", "0-3,8-11", "4-7,12-15"}},
		{"sockets, filled one by one", "0,1,4", job.Binding{To: job.Socket}, []string{"0-1", "0-1", "4"}},
		{"memory nodes", "0,4", job.Binding{To: job.NUMA, Round: job.NUMA}, []string{"0", "4"}},
		{"caches", "0-3", job.Binding{To: job.L3Cache, Round: job.L3Cache}, []string{"0-1", "2-3", "0-1", "2-3"}},
	} {
		top, err := Read(two, set(t, c.usable))
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, s := range top.Seats(c.bind) {
			got = append(got, s.String())
		}
		if d := cmp.Diff(c.want, got); d != "" {
			t.Errorf("%s: %s", c.name, d)
		}
	}
}

func TestReport(t *testing.T) {
	for _, c := range []struct {
		threads   int
		set, want string
	}{
		{1, "0", "bound to socket 0[core 0[hwt 0]]: [B/.][./.]"},
		{1, "2-3", "bound to socket 1[core 2[hwt 0]], socket 1[core 3[hwt 0]]: [./.][B/B]"},
		{2, "1,5", "bound to socket 0[core 1[hwt 0-1]]: [../BB][../..]"},
		{2, "6", "bound to socket 1[core 2[hwt 1]]: [../..][.B/..]"},
		{1, "0-3", "is not bound (or bound to all available processors)"},
	} {
		all := set(t, "0-3")
		if c.threads == 2 {
			all = set(t, "0-7")
		}
		top, err := Read(system(t, 2, 2, c.threads), all)
		if err != nil {
			t.Fatal(err)
		}
		if got := top.Report(set(t, c.set)); got != c.want {
			t.Errorf("%s: %s\nwant %s", c.set, got, c.want)
		}
	}
}

// A rebuilt rank finds other processors, more of them or fewer.
func TestMoved(t *testing.T) {
	for _, c := range []struct{ name, had, from, to, want string }{
		{"nothing was bound, more are here", "0-3", "0-3", "0-7", "0-7"},
		{"nothing was bound, others are here", "0-3", "0-3", "8-9", "8-9"},
		{"bound to one core, to another here", "2", "2", "70", "70"},
		{"not bound any more", "2", "2", "0-3", "0-3"},
		{"a thread that bound itself", "5", "4-7", "0-3", "1"},
		{"there is no such place", "5", "4-7", "0-1", "0-1"},
		{"only where it could not run", "9", "4-7", "0-3", "0-3"},
		{"all as it was", "1,3", "0-3", "0-3", "1,3"},
	} {
		var had [2]uint64
		for _, cpu := range set(t, c.had) {
			had[cpu/64] |= 1 << (cpu % 64)
		}
		words := Moved(had[:], set(t, c.from), set(t, c.to))
		var got Set
		for i := range 64 * len(words) {
			if words[i/64]&(1<<(i%64)) != 0 {
				got = append(got, i)
			}
		}
		if got.String() != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// This machine is understood, too.
func TestThisMachine(t *testing.T) {
	usable, err := Usable()
	if err != nil {
		t.Fatal(err)
	}
	top, err := Read(System, usable)
	if err != nil {
		t.Fatal(err)
	}
	if got := top.Set(); len(got) == 0 || !slices.Equal(got, usable) {
		t.Errorf("processors %v of %v", got, usable)
	}
}

func FuzzParse(f *testing.F) {
	f.Add("0-3,8")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := Parse(text)
		if err != nil {
			return
		}
		if again, err := Parse(s.String()); err != nil || !slices.Equal(s, again) {
			t.Errorf("%q: %v, then %v (%v)", text, s, again, err)
		}
	})
}
