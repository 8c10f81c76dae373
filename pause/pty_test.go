package pause

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/pause/internal/tree"
)

// TestFindControl: which terminal a process has opened as /dev/tty, when another one
// may have the same number.
func TestFindControl(t *testing.T) {
	five, six := unix.Mkdev(136, 5), unix.Mkdev(136, 6)
	a, b := fileKey{1, 8}, fileKey{1, 9}
	for name, c := range map[string]struct {
		control fileKey // what controls the holder
		device  uint64
		outer   map[int]uint64
		want    fileKey
		refused bool
	}{
		"its own":                  {a, five, map[int]uint64{1: six}, a, false},
		"its own, of equal number": {a, five, map[int]uint64{1: five}, a, false},
		"that of another session":  {a, six, nil, b, false},
		"without one itself":       {fileKey{}, five, map[int]uint64{1: six}, a, false},
		"that of lam":              {fileKey{}, five, map[int]uint64{1: five, 7: five}, fileKey{}, false},
		"not known":                {fileKey{}, five, map[int]uint64{1: five}, fileKey{}, true},
	} {
		t.Run(name, func(t *testing.T) {
			o, obs := &openFile{p: &tree.Process{PID: 7}}, &tree.Obstacles{}
			table := &fileTable{ptys: map[fileKey]*ownPty{a: {device: five}, b: {device: six}}, control: map[int]fileKey{7: c.control}, outer: c.outer}
			table.findControl(o, c.device, obs)
			if o.terminal != c.want || (len(obs.List) == 1 && strings.Contains(obs.List[0], "two terminals")) != c.refused {
				t.Errorf("%v, want %v; %q", o.terminal, c.want, obs.List)
			}
		})
	}
}
