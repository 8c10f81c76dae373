package e2e

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/tier"
)

// daemons leaves workers behind in the ways of real programs, and closes its own output. Each worker says at the
// end whether it has its old parent, group and session.
const daemons = `
export gate=$1 worker='
	ids() { read -r _ _ _ parent group session _ </proc/$$/stat; now="$parent $group $session"; }
	until ids; [ $parent = 1 ]; do sleep .1; done
	before=$now; echo "$0 ready"
	until [ -e "$gate" ]; do sleep .3; done
	ids; [ "$now" = "$before" ] && echo "$0 of $PMI_RANK is as before"; : >"$gate.$0.$PMI_RANK"'
(sh -c "$worker" subshell &)
sh -c 'nohup sh -c "$worker" nohup &'
setsid -f sh -c "$worker" setsid
setsid -w sh -c 'sh -c "$worker" forked &'
exec >/dev/null
for name in subshell nohup setsid forked; do until [ -e "$gate.$name.$PMI_RANK" ]; do sleep .3; done; done`

// What ranks leave behind is part of their checkpoints, and its output stays that of its rank.
func TestOrphansOfRanks(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		gate := filepath.Join(c.dir, "gate")
		s := &shifting{cluster: c, id: 1}
		client := c.start(5*time.Minute, "-l", "-n", "3", "-ppn", "2", "--ckpt-interval", "1h", "sh", "-c", daemons, "sh", gate)
		c.await(time.Minute, "the workers", func() bool { return strings.Count(client.out.String(), "ready") == 12 || client.ended() })
		c.must("lam", "checkpoint", "1")
		s.moves(1)
		s.loses(0)
		c.must("/bin/touch", gate)
		code, out := client.wait()
		lines := strings.Split(out, "\n")
		for _, rank := range []string{"0", "1", "2"} {
			for _, name := range []string{"subshell", "nohup", "setsid", "forked"} {
				if want := "[" + rank + "] " + name + " of " + rank + " is as before"; code != 0 || !slices.Contains(lines, want) {
					t.Fatalf("exit code %d, want 0 and %q in\n%s\nstderr\n%s", code, want, out, client.err.String())
				}
			}
		}
	})
}
