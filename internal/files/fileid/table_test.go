package fileid

import (
	"encoding/json"
	"math/rand/v2"
	"slices"
	"testing"
)

// disk is a model of file systems with so few numbers that files keep getting each other's.
type disk struct {
	*rand.Rand
	files []*modelFile
	devs  [2]uint64 // of the shared and the scratch directory
	clock int64
}

type modelFile struct {
	dir       int
	now, seen Status
}

func (d *disk) allocate(f *modelFile) {
	id := ID{d.devs[f.dir], 1}
	for slices.ContainsFunc(d.files, func(o *modelFile) bool { return o.now.ID == id }) || d.IntN(3) == 0 {
		id.Ino++
	}
	d.clock++
	f.now.ID, f.now.Ctime = id, d.clock
}

// move recreates the scratch files on a node with other device numbers, which may have one file system for both directories.
func (d *disk) move() *Restore {
	old := d.devs
	d.devs = [2]uint64{1 + d.Uint64N(3), 1 + d.Uint64N(3)}
	r := &Restore{Devices: []DeviceChange{{old[0], d.devs[0]}, {old[1], d.devs[1]}}}
	if old[0] != old[1] {
		r.Complete = old[1:]
	}
	was := map[*modelFile]Status{}
	for _, f := range d.files {
		if was[f], f.now.Dev = f.now, d.devs[0]; f.dir == 1 || d.IntN(4) == 0 {
			f.now.Ino = 0
		}
	}
	for _, f := range d.files {
		if f.now.Ino != 0 {
			continue
		}
		d.allocate(f)
		if c := (Change{was[f], f.now}); f.dir == 1 {
			r.Files = append(r.Files, c)
		} else {
			c.Was.Dev = c.Now.Dev
			r.Played = append(r.Played, c)
		}
	}
	return r
}

func TestIdentitiesSurviveMoves(t *testing.T) {
	for seed := range uint64(100) {
		d := &disk{Rand: rand.New(rand.NewPCG(seed, 0)), devs: [2]uint64{1, 2}}
		var table *Table
		for step := range 100 {
			switch i := d.IntN(len(d.files) + 1); {
			case step%7 == 6:
				text, err := json.Marshal(table.After(d.move()))
				if table = nil; err != nil || json.Unmarshal(text, &table) != nil {
					t.Fatalf("seed %d: table %s: %v", seed, text, err)
				}
			case i == len(d.files) || d.IntN(2) == 0:
				f := &modelFile{dir: d.IntN(2)}
				d.allocate(f)
				f.seen, d.files = table.Show(f.now), append(d.files, f)
			case d.IntN(2) == 0:
				d.clock++
				d.files[i].now.Ctime, d.files[i].seen.Ctime = d.clock, d.clock
			default:
				d.files = slices.Delete(d.files, i, i+1)
			}
			taken := map[ID]bool{}
			for _, f := range d.files {
				if got := table.Show(f.now); got != f.seen || taken[got.ID] {
					t.Fatalf("seed %d, step %d: %v is shown as %v, and was %v; taken: %v", seed, step, f.now, got, f.seen, taken[got.ID])
				}
				taken[f.seen.ID] = true
			}
		}
	}
}

func TestDevices(t *testing.T) {
	table := (*Table)(nil).After(&Restore{Devices: []DeviceChange{{1, 5}, {1, 6}}})
	show := func(dev uint64) ID { return table.Show(Status{ID: ID{dev, 9}}).ID }
	if show(5) != (ID{1, 9}) || show(6).Dev != 1 || show(6) == show(5) {
		t.Errorf("the parts of device 1 show %v and %v", show(5), show(6))
	}
	if show(1).Dev == 1 || show(7) != (ID{7, 9}) {
		t.Errorf("later mounts show %v and %v", show(1), show(7))
	}
}

func TestTableDoesNotGrowWithMoves(t *testing.T) {
	var table *Table
	at := func(n uint64) Status { return Status{ID: ID{1, n + 1}, Ctime: int64(n + 1)} }
	for n := range uint64(50) {
		table = table.After(&Restore{Devices: []DeviceChange{{1, 1}}, Files: []Change{{at(n), at(n + 1)}}, Complete: []uint64{1}})
	}
	if table.Show(at(50)) != at(0) || len(table.ids) != 2 || len(table.ctimes) != 1 {
		t.Errorf("table: %v", table)
	}
}

func TestAmbiguousTableIsRefused(t *testing.T) {
	if err := json.Unmarshal([]byte(`{"ids":[[1,2,1,3]]}`), new(Table)); err == nil {
		t.Error("inodes 2 and 3 are both shown as 3")
	}
}

func TestMergeRewrites(t *testing.T) {
	change := func(ino uint64, ctime int64, nowIno uint64, nowCtime int64) Change {
		return Change{Status{ID: ID{Ino: ino}, Ctime: ctime}, Status{ID: ID{Ino: nowIno}, Ctime: nowCtime}}
	}
	for name, c := range map[string]struct {
		next Rewrite
		want Change
	}{
		"same record again":         {Rewrite{change(10, 2, 12, 9), "a", "c"}, change(10, 2, 12, 9)},
		"record of an older epoch":  {Rewrite{change(10, 1, 11, 9), "a", "b"}, change(10, 1, 11, 9)},
		"record after the playback": {Rewrite{change(11, 5, 12, 9), "b", "c"}, change(10, 2, 12, 9)},
		"touched by somebody else":  {Rewrite{change(11, 7, 11, 9), "b", "b"}, change(10, 7, 11, 9)},
		"newer file with the inode": {Rewrite{change(10, 7, 10, 9), "n", "n"}, change(10, 2, 11, 5)},
	} {
		if got := MergeRewrites([]Rewrite{{change(10, 2, 11, 5), "a", "b"}, c.next}); !slices.Equal(got, []Change{c.want}) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
