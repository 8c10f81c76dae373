package store

import (
	"testing"

	"github.com/lampause/lampause/internal/files/quota"
)

func TestMeasuredAgain(t *testing.T) {
	const mib = 1 << 20
	at := func(bytes, files int64) room {
		return room{Room: quota.Room{Bytes: quota.Limit{Free: bytes, All: 2000 * mib}, Files: quota.Limit{Free: files, All: 1 << 20}}}
	}
	large := amount{100 * mib, 10000}
	for name, c := range map[string]struct {
		m     *measured
		now   room
		holds bool
	}{
		"never measured":          {nil, at(1000*mib, 50000), false},
		"a full disk stays so":    {&measured{taken: large, room: at(0, 50000)}, at(0, 50000), true},
		"far from short":          {&measured{taken: large, room: at(1000*mib, 50000), added: amount{99 * mib, 9}}, at(700*mib, 45000), true},
		"half of the bytes":       {&measured{taken: large, room: at(1000*mib, 50000)}, at(600*mib, 50000), false},
		"half of the files":       {&measured{taken: large, room: at(1000*mib, 50000)}, at(1000*mib, 30000), false},
		"removed files are kept":  {&measured{taken: large, room: at(1000*mib, 50000), added: amount{400 * mib, 1}}, at(1000*mib, 50000), false},
		"in the reserve":          {&measured{taken: large, room: at(150*mib, 50000), added: amount{mib, 1}}, at(150*mib, 50000), false},
		"small, and a large file": {&measured{taken: amount{mib, 30}, room: at(1000*mib, 50000), added: amount{mib, 1}}, at(1000*mib, 50000), false},
	} {
		if got := c.m.holds(c.now); got != c.holds {
			t.Errorf("%s: holds: %v", name, got)
		}
	}
}
