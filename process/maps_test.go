package process

import (
	"errors"
	"testing"

	"pgregory.net/rapid"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// TestDiffMaps applies the steps of a diff to a model of the mappings.
func TestDiffMaps(t *testing.T) {
	type cell struct {
		kind int // 0 nothing, 1 anonymous, 2 file
		prot uint32
	}
	const pages = 24
	rapid.Check(t, func(t *rapid.T) {
		draw := func(name string) (c [pages]cell) {
			for i := range c {
				c[i].kind = rapid.IntRange(0, 2).Draw(t, name)
				if c[i].kind != 0 {
					c[i].prot = uint32(rapid.IntRange(0, 3).Draw(t, name))
				}
			}
			return c
		}
		want, have := draw("saved"), draw("live")
		var saved []image.Mapping
		var live []procfs.Map
		for i := uint64(0); i < pages; i++ {
			r := kernel.Range{Start: i << 12, End: (i + 1) << 12}
			if c := want[i]; c.kind != 0 {
				v := image.Mapping{Start: r.Start, End: r.End, Prot: c.prot, Kind: image.MapAnon}
				if c.kind == 2 {
					v.Kind, v.File, v.Offset = image.MapPrivate, &image.MappedFile{Path: "/f", Ino: 5}, i<<12
				}
				saved = append(saved, v)
			}
			if c := have[i]; c.kind != 0 {
				m := procfs.Map{Range: r, Prot: c.prot}
				if c.kind == 2 {
					m.Path, m.Ino, m.Offset = "/f", 5, i<<12
				}
				live = append(live, m)
			}
		}
		steps, err := diffMaps(saved, live)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range steps {
			for i := s.Start >> 12; i < s.End>>12; i++ {
				switch s.op {
				case opUnmap:
					have[i] = cell{}
				case opProtect:
					have[i].prot = s.to.Prot
				case opMap:
					have[i] = cell{1, s.to.Prot}
					if s.to.File != nil {
						have[i].kind = 2
					}
				}
			}
		}
		if have != want {
			t.Fatalf("after %v: %v, want %v", steps, have, want)
		}
	})
}

func TestFlagOfANewerRelease(t *testing.T) {
	p := &image.Process{Maps: []image.Mapping{{Advice: []string{"hg", "lo"}}}}
	if err := CheckKnown(p); err != nil {
		t.Error(err)
	}
	p.Maps[0].Advice[1] = "zz"
	if err := CheckKnown(p); !errors.Is(err, image.ErrVersion) {
		t.Error(err)
	}
}
