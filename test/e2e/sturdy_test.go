package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// The supervisor holds closed sockets for a while, and checkpoints must not wait for that.
func TestShortConnections(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	for name, compile := range map[string]func(t *testing.T, out string){
		"mpich": func(t *testing.T, out string) {
			formattest.Must(t, progtest.BuildMPI(t.Context(), ".", out, "testdata/reports.c"))
		},
		"openmpi": func(t *testing.T, out string) { buildWithOpenMPI4(t, out, "testdata/reports.c") },
	} {
		t.Run(name, func(t *testing.T) {
			asOneUser(t, func(t *testing.T, u user) {
				c := prepare(t, u)
				compile(t, c.dir+"/reports")
				c.bootAgain(2, 1)
				for i, pause := range []string{"50000", "1000"} {
					gate := fmt.Sprint(c.dir, "/gate", i)
					r := c.start(3*time.Minute, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", c.dir+"/reports", gate, pause)
					r.awaitText("running")
					id := c.awaitNewestJob()
					for range 4 {
						time.Sleep(700 * time.Millisecond) // guards are taken from the first commit on
						c.must("lam", "checkpoint", id.String())
					}
					if refused := find(c.events(id), "checkpoint.abandoned"); len(refused) > 2 {
						t.Errorf("with a pause of %s us: %v", pause, refused)
					}
					c.loseNode(id, i)
					formattest.Must(t, os.WriteFile(gate, nil, 0o644))
					if got := r.endsWith(0); got != "running\nall reports have come once\n" {
						t.Errorf("with a pause of %s us:\n%s", pause, got)
					}
				}
			})
		})
	}
}

const threadedRank = `import os, socket, sys, threading, time
for _ in range(20): threading.Thread(target=time.sleep, args=(9999,), daemon=True).start()
keep = [socket.socketpair() for _ in range(20)]; memory = os.urandom(20 << 20)
print("alive", flush=True)
while not os.path.exists(sys.argv[1]): time.sleep(.1)`

// Open MPI's launcher takes two seconds to end a job whose rank was killed, and checkpoints are asked for all the time.
func TestRankKilledInACheckpoint(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		needOpenMPI4(t)
		c := prepare(t, u)
		c.bootAgain(2, 1)
		r := c.start(5*time.Minute, "--launcher", "openmpi", "-n", "1", "--ckpt-interval", "1h", "/usr/bin/python3", "-c", threadedRank, c.dir+"/gate")
		r.awaitText("alive")
		id, random := c.awaitNewestJob(), rand.New(rand.NewPCG(1, 2))
		for kill := range 6 {
			c.must("lam", "checkpoint", id.String())
			rank, err := strconv.Atoi(strings.TrimPrefix(findInProc(c, "/usr/bin/python3 -c", 1)[0], "/proc/"))
			formattest.Must(t, err)
			asked := c.startCommand(time.Minute, "/bin/sh", "-c", "lam checkpoint $0 && lam checkpoint $0", id.String())
			for st, err := procfs.ReadStat(rank); err == nil && st.State != 't' && !asked.ended(); st, err = procfs.ReadStat(rank) {
				time.Sleep(200 * time.Microsecond)
			}
			time.Sleep(time.Duration(random.IntN(1<<kill*1000)) * time.Microsecond)
			formattest.Must(t, syscall.Kill(rank, syscall.SIGKILL))
			c.await(30*time.Second, "the recovery", func() bool { return c.job(id).Recoveries > kill })
			asked.endsWith(0)
		}
		formattest.Must(t, os.WriteFile(c.dir+"/gate", nil, 0o644))
		r.endsWith(0)
		if got := c.job(id).Recoveries; got != 6 {
			t.Errorf("%d recoveries from 6 kills", got)
		}
	})
}
