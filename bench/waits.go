package bench

import (
	"context"
	"path/filepath"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/lamd/boot/local"
)

// Waits says for how long each rank of a program has been ready to run but without a core, by pid.
type Waits map[int]time.Duration

// Waits reads those of the main threads of a program. It is empty unless Boot has made the cluster.
func (c *Cluster) Waits(ctx context.Context, program string) Waits {
	if c.dir == "" {
		return nil
	}
	held, err := local.Find(ctx, c.dirs())
	if err != nil {
		return nil
	}
	all := Waits{}
	for _, n := range held.Nodes {
		if n.InitPID > 0 {
			all.addBelow(n.InitPID, filepath.Base(program))
		}
	}
	return all
}

// commBytes is how much of its program's name a process has.
const commBytes = 15

// addBelow adds the processes of a name among the descendants of one. Those that end meanwhile are left out.
func (w Waits) addBelow(top int, name string) {
	pids, _ := procfs.Tree(top)
	for _, pid := range pids {
		comm, _ := procfs.Read(pid, "comm")
		if strings.TrimSpace(string(comm)) != name[:min(len(name), commBytes)] {
			continue
		}
		if s, err := procfs.ReadSchedstat(pid); err == nil {
			w[pid] = s.Waited
		}
	}
}

// Since returns the most that a rank has waited since an earlier reading. It is not known if there was
// no rank then, or one has ended.
func (w Waits) Since(before Waits) (most time.Duration, known bool) {
	for pid, then := range before {
		now, alive := w[pid]
		if !alive {
			return 0, false
		}
		most = max(most, now-then)
	}
	return most, len(before) > 0
}
