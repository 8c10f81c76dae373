package fdkind

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// TestFindControl: which terminal a process has opened as /dev/tty, when another one
// may have the same number.
func TestFindControl(t *testing.T) {
	five, six := unix.Mkdev(136, 5), unix.Mkdev(136, 6)
	a, b := FileKey{1, 8}, FileKey{1, 9}
	for name, c := range map[string]struct {
		control FileKey // what controls the holder
		device  uint64
		outer   map[int]uint64
		want    FileKey
		refused bool
	}{
		"its own":                  {a, five, map[int]uint64{1: six}, a, false},
		"its own, of equal number": {a, five, map[int]uint64{1: five}, a, false},
		"that of another session":  {a, six, nil, b, false},
		"without one itself":       {FileKey{}, five, map[int]uint64{1: six}, a, false},
		"that of lam":              {FileKey{}, five, map[int]uint64{1: five, 7: five}, FileKey{}, false},
		"not known":                {FileKey{}, five, map[int]uint64{1: five}, FileKey{}, true},
	} {
		t.Run(name, func(t *testing.T) {
			o := &Descriptor{P: &Process{PID: 7}}
			table := &Inventory{ptys: map[FileKey]*ownPty{a: {device: five}, b: {device: six}}, Control: map[int]FileKey{7: c.control}, outer: c.outer}
			findControl(table, o, c.device)
			if o.terminal != c.want || (len(table.Obstacles) == 1 && strings.Contains(table.Obstacles[0].Text, "two terminals")) != c.refused {
				t.Errorf("%v, want %v; %v", o.terminal, c.want, table.Obstacles)
			}
		})
	}
}
