package scheduler

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// obstruct makes a member's disk hang, or fail with err. It works again when the returned
// function is called.
func obstruct(m *member, err error) (mend func()) {
	works := make(chan struct{})
	m.store.Obstruct(func() error {
		select {
		case <-works:
			return nil
		default:
		}
		if err == nil {
			<-works
		}
		return err
	})
	return sync.OnceFunc(func() { close(works) })
}

// TestLeaderWithoutDisk: a leader whose log cannot be written goes on renewing leases, and
// another node leads soon. The old one says so at once, and is a voter again when its disk
// works.
func TestLeaderWithoutDisk(t *testing.T) {
	for name, disk := range map[string]error{"hangs": nil, "full": syscall.ENOSPC, "broken": syscall.EIO} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				c := newCluster(t, 3)
				defer c.close()
				c.joinAll(3)
				old := c.leader()
				mend := obstruct(old, disk)
				defer mend()
				lost := make(chan error, 1)
				go func() {
					ctx, cancel := context.WithTimeout(context.Background(), 8*time.Second)
					defer cancel()
					_, err := old.Apply(ctx, Command{Note: &Note{Event: Event{Name: "waits for the disk"}}})
					lost <- err
				}()
				for began := time.Now(); time.Since(began) < slowDisk-time.Second; {
					ctx, cancel := context.WithTimeout(context.Background(), time.Second)
					if _, err := old.Confirm(ctx); err != nil {
						t.Fatalf("no lease can be renewed after %v: %v", time.Since(began), err)
					}
					cancel()
					time.Sleep(100 * time.Millisecond)
				}
				time.Sleep(slowDisk)
				now := c.leader()
				if now.id == old.id || old.Leader().Node != "" || !old.Stuck() {
					t.Errorf("%s leads after %s, which says %+v, stuck %v", now.id, old.id, old.Leader(), old.Stuck())
				}
				c.apply(Command{Note: &Note{Event: Event{Name: "decided without it"}}})
				if err := <-lost; err == nil {
					t.Error("the old leader claims to have decided")
				}
				mend()
				time.Sleep(5 * time.Second)
				if got, want := old.State().Index, c.leader().State().Index; got != want || old.Stuck() || old.Leader().Node == "" {
					t.Errorf("the old leader is at %d, the new one at %d; stuck %v", got, want, old.Stuck())
				}
			})
		})
	}
}

// TestVoterWithoutDisk: a voter that says that it cannot write its log is replaced, so that
// another loss does no harm, and is a candidate again later.
func TestVoterWithoutDisk(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		c.joinAll(4)
		lead := c.leader()
		var sick *member
		for _, id := range []job.NodeID{"n1", "n2", "n3"} {
			if id != lead.id {
				sick = c.members[id]
			}
		}
		mend := obstruct(sick, syscall.ENOSPC)
		defer mend()
		c.apply(Command{Note: &Note{Event: Event{Name: "more than it can write"}}})
		time.Sleep(slowDisk)
		lead.Mark(sick.id, sick.Stuck())
		time.Sleep(5 * time.Second)
		voters, err := lead.Voters()
		if err != nil || len(voters) != 3 {
			t.Fatalf("voters %v: %v", voters, err)
		}
		for _, v := range voters {
			if v.ID == sick.id {
				t.Errorf("%s still votes", sick.id)
			}
		}
		c.net.setCut(lead.addr, true)
		c.stop(lead.id)
		c.apply(Command{Note: &Note{Event: Event{Name: "survived"}}})
	})
}

// A leader whose disk hangs leaves it at that unless the others can elect one.
func TestSuccessors(t *testing.T) {
	nodes := map[job.NodeID]Node{"n1": {State: Alive}, "n2": {State: Alive}, "n3": {State: Alive}, "n4": {State: Dead}}
	for _, c := range []struct {
		voters, stuck, want []job.NodeID
	}{
		{[]job.NodeID{"n1"}, nil, nil},
		{[]job.NodeID{"n1", "n2"}, nil, nil},
		{[]job.NodeID{"n1", "n2", "n3"}, nil, []job.NodeID{"n2", "n3"}},
		{[]job.NodeID{"n1", "n2", "n4"}, nil, nil},
		{[]job.NodeID{"n1", "n2", "n3"}, []job.NodeID{"n3"}, nil},
	} {
		var voters []Peer
		for _, v := range c.voters {
			voters = append(voters, Peer{ID: v})
		}
		stuck := map[job.NodeID]bool{}
		for _, n := range c.stuck {
			stuck[n] = true
		}
		var got []job.NodeID
		for _, v := range successors(voters, "n1", stuck, nodes) {
			got = append(got, v.ID)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%v without %v: %v, want %v", c.voters, c.stuck, got, c.want)
		}
	}
}

// diskOf makes a directory one that the returned function can make read-only.
func diskOf(t *testing.T, dir string) (remount func(flags uintptr)) {
	if os.Geteuid() != 0 {
		t.Skip("only root can make a directory read-only for itself")
	}
	if err := unix.Mount(dir, dir, "", unix.MS_BIND, ""); err != nil {
		t.Skipf("mount: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return func(flags uintptr) {
		t.Helper()
		if err := unix.Mount("", dir, "", unix.MS_BIND|unix.MS_REMOUNT|flags, ""); err != nil {
			t.Fatal(err)
		}
	}
}

// TestStartOnAReadOnlyDisk: a daemon that starts again on such a disk has what it had, and says
// that it cannot vote. It votes again once the disk can be written.
func TestStartOnAReadOnlyDisk(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.joinAll(3)
		for i := range 70 { // beyond a snapshot
			c.apply(Command{Note: &Note{Event: Event{Name: fmt.Sprint("note-", i)}}})
		}
		time.Sleep(2 * time.Minute) // raft looks at its log for a snapshot now and then
		c.stop("n2")
		protect := diskOf(t, filepath.Join(c.dir, "n2"))
		protect(unix.MS_RDONLY)
		m := c.start(2, nil)
		if n := len(m.State().Nodes); n != 3 {
			t.Errorf("%d nodes in the state of before", n)
		}
		c.apply(Command{Note: &Note{Event: Event{Name: "now"}}})
		time.Sleep(2 * slowDisk)
		if _, why := m.store.Waiting(); !m.Stuck() || !errors.Is(why, unix.EROFS) {
			t.Errorf("stuck: %t, %v", m.Stuck(), why)
		}
		protect(0)
		time.Sleep(2 * slowDisk)
		if got, want := m.State().Index, c.leader().State().Index; m.Stuck() || got != want {
			t.Errorf("stuck: %t, at %d of %d", m.Stuck(), got, want)
		}
	})
}
