package node

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Which ends of a pod the next life of the node has to tell the log of.
func TestUnsettled(t *testing.T) {
	for name, c := range map[string]struct{ journal, settled, vanishes, leased, want bool }{
		"it has looked":                      {journal: true, settled: true},
		"its look failed":                    {journal: true, want: true},
		"that, and the clock stood still":    {journal: true, leased: true, want: true},
		"killed while it had a lease":        {journal: true, vanishes: true, leased: true},
		"killed later, after its look":       {journal: true, vanishes: true, settled: true},
		"killed later, before it could look": {journal: true, vanishes: true, want: true},
		"no journal":                         {vanishes: true},
	} {
		m, s := testPods(t)
		m.boot = 3
		spec := specOf(7, 1)
		if c.journal {
			spec.Spec.Files, spec.Spec.FilesDirs = string(job.FilesUndo), []string{lamdtest.Dir(t)}
		}
		f := startOne(t, m, s, spec)
		p, _ := m.get(podOf(7))
		if now, err := nodeapi.BootTime(); err != nil {
			t.Fatal(err)
		} else if c.leased {
			p.leased.Store(now + int64(time.Hour))
		}
		if c.settled {
			if err := os.WriteFile(filepath.Join(p.dir, podapi.Settled), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if c.vanishes {
			f.die()
			p.client.CloseIdleConnections()
		}
		if err := m.kill(lamdtest.Context(t), podOf(7), everyPod); err != nil || len(m.unsettled.List()) > 0 != c.want {
			t.Errorf("%s: unsettled %v: %v", name, m.unsettled.List(), err)
		}
		if all := m.unsettled.List(); len(all) > 0 && all[0].Boot != 3 {
			t.Errorf("%s: it ended in boot %d", name, all[0].Boot)
		}
		spec.Incarnation++
		if startOne(t, m, s, spec); len(m.unsettled.List()) > 0 {
			t.Errorf("%s: unsettled after it was rebuilt here", name)
		}
	}
}
