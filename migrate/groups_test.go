package migrate

import (
	"fmt"
	"testing"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/proctree"
)

// A seed cannot put a process into a session or group that another seed is still making.
func TestRelatedProcessesShareASeed(t *testing.T) {
	for name, c := range map[string]struct {
		ids  [][4]int // pid, parent, group, session
		want string
	}{
		"ranks":                  {[][4]int{{10, 0, 10, 10}, {11, 10, 10, 10}, {20, 0, 20, 20}, {30, 0, 30, 30}}, "[[10 11 30] [20]]"},
		"orphan in the group":    {[][4]int{{10, 0, 10, 0}, {12, 0, 10, 0}}, "[[10 12] []]"},
		"orphan in the session":  {[][4]int{{10, 0, 10, 10}, {20, 0, 20, 20}, {22, 0, 22, 20}}, "[[10] [20 22]]"},
		"group without leader":   {[][4]int{{10, 0, 10, 0}, {12, 0, 11, 0}, {13, 0, 11, 0}}, "[[10] [12 13]]"},
		"session without leader": {[][4]int{{10, 0, 10, 0}, {12, 0, 12, 11}, {13, 0, 13, 11}}, "[[10] [12 13]]"},
		"child in another group": {[][4]int{{10, 0, 10, 0}, {11, 10, 20, 0}, {20, 0, 20, 0}}, "[[10 11 20] []]"},
	} {
		b := &builder{cfg: Config{Seeds: []int{1, 2}}, m: &image.Manifest{}}
		for _, id := range c.ids {
			b.m.Processes = append(b.m.Processes, image.Process{PID: id[0], PPID: id[1], PGID: id[2], SID: id[3]})
		}
		b.tree = proctree.Of(b.m.Processes)
		got := make([][]int, 2)
		for i, group := range b.groups() {
			for _, p := range group {
				got[i] = append(got[i], p.PID)
			}
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%s: seeds build %v, want %s", name, got, c.want)
		}
	}
}
