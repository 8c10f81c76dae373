package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// onTwoNodes starts a shell script as two ranks on two nodes, and waits until both are at gate a.
func (c *cluster) onTwoNodes(input *os.File, script string, args ...string) *run {
	c.t.Helper()
	c.must("/bin/sh", "-c", "rm -f a; mkdir -p work")
	line := append([]string{"-n", "2", "-ppn", "1", "--ckpt-interval", "1h", "-wdir", c.dir + "/work", "sh", "-c", gates + script}, args...)
	cmd := c.command(3*time.Minute, "mpirun", line...)
	if input != nil {
		cmd.Stdin = input
	}
	r := c.follow(cmd)
	c.await(time.Minute, "the ranks", func() bool { return strings.Count(r.out.String(), "at a") == 2 || r.ended() })
	return r
}

// drain moves a pod to the spare, and makes its old node the spare.
func (c *cluster) drain(id job.ID, pod int) {
	c.t.Helper()
	from := c.nodeOf(id, pod)
	if c.must("lam", "drain", string(from)); c.nodeOf(id, pod) == from {
		c.t.Fatalf("pod %d is still on %s", pod, from)
	}
	c.must("lam", "drain", "--off", string(from))
}

// Input that rank 0 has not read yet goes on after a move of either node.
func TestMoveKeepsInput(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		want := c.must("/bin/sh", "-c", "seq 1000000 >input; cksum <input")
		input, err := os.Open(c.dir + "/input")
		formattest.Must(t, err)
		defer input.Close()
		r := c.onTwoNodes(input, `gate a; [ $PMI_RANK = 1 ] || cksum`)
		c.drain(1, 0)
		c.drain(1, 1)
		c.drain(1, 0)
		c.must("/bin/touch", "a")
		if out := r.endsWith(0); !strings.HasSuffix(out, want) || strings.Contains(r.err.String(), "input") {
			t.Errorf("got %q, want %q in the end\n%s", out, want, r.err.String())
		}
	})
}

// locker is a program that takes a lock of kind argv[1] on a file, by waiting or by polling as argv[2] says, and then
// runs a shell command.
const locker = `
import fcntl, os, sys, time
f, lock = open(os.environ["HOME"] + "/lock", "r+"), getattr(fcntl, sys.argv[1])
print("trying", flush=True)
while True:
    try: lock(f, fcntl.LOCK_EX | (fcntl.LOCK_NB if sys.argv[2] == "polls" else 0)); break
    except BlockingIOError: time.sleep(0.002)
print("locked", flush=True)
os.system(sys.argv[3])
`

// A rank has its lock again after a move. If another program got it in between, the job ends with 70.
func TestMoveWithLocks(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		scratch := strings.TrimSpace(c.must("/bin/mktemp", "-u", "/var/tmp/lam-move.XXXXXX"))
		t.Cleanup(func() { _ = os.Remove(scratch) })
		c.must("/bin/touch", "lock")
		for i, row := range []struct {
			kind, outsider, holds string
			before                string // a file on the node's own disk makes the rank leave from a checkpoint
		}{
			{kind: "flock"},
			{kind: "lockf", before: "echo >" + scratch},
			{kind: "flock", outsider: "waits", holds: "true"},
			{kind: "lockf", outsider: "waits", holds: "true", before: "echo >" + scratch},
			{kind: "lockf", outsider: "polls", holds: "sleep 3"},
		} {
			id, name := job.ID(i+1), fmt.Sprintf("%+v", row)
			r := c.onTwoNodes(nil, `[ $PMI_RANK = 0 ] && { gate a; exit; }; `+row.before+`
				/usr/bin/python3 -c "$0" "$1" waits "$2"`, locker, row.kind, gates+"gate a")
			other := func(how, holds string) *run {
				return c.startCommand(time.Minute, "/usr/bin/python3", "-c", locker, row.kind, how, holds)
			}
			want := 0
			if row.outsider != "" {
				o := other(row.outsider, row.holds)
				o.awaitText("trying")
				c.drain(id, 1)
				if row.outsider == "waits" || strings.Contains(o.out.String(), "locked") { // else the rank was faster
					o.endsWith(0)
					want = job.ExitInternal
				}
				_ = o.cmd.Process.Kill()
			} else {
				c.drain(id, 1)
			}
			probe := fmt.Sprintf("import fcntl; fcntl.%s(open('lock', 'r+'), fcntl.LOCK_EX | fcntl.LOCK_NB)", row.kind)
			if c.command(time.Minute, "/usr/bin/python3", "-c", probe).Run() == nil {
				t.Errorf("%s: the rank does not have its lock", name)
			}
			c.must("/bin/touch", "a")
			if code, _ := r.wait(); code != want || strings.Contains(r.err.String(), "lock of "+c.dir+"/lock") != (want != 0) {
				t.Errorf("%s: exit status %d, want %d:\n%s", name, code, want, r.err.String())
			}
		}
	})
}

// A node whose disk is full can be drained: with an old checkpoint, and without any. A later loss returns to that
// checkpoint, or to the start.
func TestMoveFromFullDisk(t *testing.T) {
	tier.Cluster(t)
	if !site.HasLogin() {
		t.Skip("only root can make the hosts of a site")
	}
	for name, checkpoint := range map[string]bool{"old checkpoint": true, "no checkpoint": false} {
		t.Run(name, func(t *testing.T) {
			c := prepare(t, usersHere(t)[1])
			c.must("/bin/mkdir", "-p", "-m", "700", "s", "s/n2")
			c.mount("tmpfs", "s/n2", fmt.Sprintf("size=400m,mode=700,uid=%d", c.u.uid))
			c.bootAgain(2, 2)
			s := c.shifts(1, "mpich", 8, "-n", "2", "-ppn", "1", "--ckpt-interval", "1h")
			if checkpoint {
				c.must("lam", "checkpoint", "1")
			}
			c.must("/bin/sh", "-c", "! cat /dev/zero >s/n2/filler 2>/dev/null")
			c.startCommand(time.Minute, "lam", "checkpoint", "1").endsWith(job.ExitInternal)
			c.must("lam", "drain", "n2")
			if done := s.named("recovery.done"); len(done) != 1 || done[0].Data["live"] != true || c.nodeOf(1, 1) == "n2" {
				t.Fatalf("the rank did not move:\n%s", c.must("lam", "events"))
			}
			formattest.Must(t, os.Remove(c.dir+"/s/n2/filler"))
			s.loses(0)
			s.ends()
		})
	}
}

// The move of one rank does not reset another rank's connection to a server.
func TestMoveKeepsConnectionsOfOthers(t *testing.T) {
	tier.Cluster(t)
	if !site.HasLogin() {
		t.Skip("only root can make the hosts of a site")
	}
	c := boot(t, usersHere(t)[0], 2, 1) // root, who may open /dev/net/tun
	server := c.startCommand(3*time.Minute, "/usr/bin/python3", "-c", `
import socket, sys
l = socket.create_server((sys.argv[1], 0)); print(l.getsockname()[1], "listens", flush=True)
c = l.accept()[0]; c.sendall(b"before\n"); c.sendall(c.recv(100))`, sitetest.LoginAddr)
	server.awaitText("listens")
	r := c.onTwoNodes(nil, `[ $PMI_RANK = 1 ] && { gate a; exit; }; bash -ec "$0"`,
		gates+"exec 3<>/dev/tcp/"+sitetest.LoginAddr+"/"+strings.Fields(server.out.String())[0]+"; gate a; echo after >&3; cat <&3")
	c.drain(1, 1)
	c.must("/bin/touch", "a")
	if out := r.endsWith(0); !strings.HasSuffix(out, "before\nafter\n") {
		t.Errorf("the rank has read:\n%s", out)
	}
	server.endsWith(0)
}

// A rank that starts one command after another has other processes at the last stop of a move than in the rounds before it.
// The standby is built again then, and nothing is rolled back.
func TestMoveOfChangingProcesses(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := boot(t, u, 2, 1)
		r := c.onTwoNodes(nil, `echo at a; until [ -e $HOME/a ]; do sleep 0.005; done`)
		c.drain(1, 1)
		c.drain(1, 0)
		c.must("/bin/touch", "a")
		if r.endsWith(0); strings.Contains(r.err.String(), "rolling back") {
			t.Errorf("mpirun said:\n%s", r.err.String())
		}
	})
}
