package e2e

import (
	"testing"
	"time"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/tier"
)

// While ranks sleep, a daemon wakes some 60 times a second, and a leader 100 times. Each loop that polls, and each
// open request that keeps it from turning frugal, adds about as much.
func TestIdleDaemonsRarelyWake(t *testing.T) {
	tier.Cluster(t)
	asOneUser(t, func(t *testing.T, u user) {
		const most = 150
		c := boot(t, u, 2, 1)
		c.start(3*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", "sleep", "170")
		c.await(time.Minute, "the ranks", func() bool { return len(c.ranks("sleep")) == 2 })
		for _, node := range []string{"n1", "n2", "n3"} {
			pid := c.daemon(node)
			c.await(30*time.Second, "few wake-ups on "+node, func() bool {
				before, began := wakeUps(t, pid), time.Now()
				time.Sleep(2 * time.Second)
				rate := float64(wakeUps(t, pid)-before) / time.Since(began).Seconds()
				t.Logf("%s: %.0f a second", node, rate)
				return rate > 0 && rate <= most
			})
		}
	})
}

// wakeUps returns how often the threads of a process have slept.
func wakeUps(t *testing.T, pid int) (n int64) {
	t.Helper()
	tids, err := procfs.Tasks(pid)
	if err != nil {
		t.Fatal(err)
	}
	for _, tid := range tids {
		if st, err := procfs.ReadStatus(tid); err == nil { // else it has ended
			n += st.Sleeps
		}
	}
	return n
}
