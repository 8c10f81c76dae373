package images

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
)

// smallDisk returns a file system of 4 MB, whose reserve is 205 kB, and a function that leaves so much of it free.
func smallDisk(t *testing.T) (dir string, leave func(bytes int64)) {
	t.Helper()
	top := t.TempDir()
	lo, err := netlink.LinkByName("lo")
	formattest.Must(t, err)
	formattest.Must(t, netlink.LinkSetUp(lo)) // for the nodes, in a new network namespace
	formattest.Must(t, unix.Mount("tmpfs", top, "tmpfs", 0, "size=4m"), os.Mkdir(top+"/dir", 0o700))
	t.Cleanup(func() { formattest.Must(t, unix.Unmount(top, unix.MNT_DETACH)) })
	return top + "/dir", func(bytes int64) {
		var st unix.Statfs_t
		formattest.Must(t, os.WriteFile(top+"/results", nil, 0o600), unix.Statfs(top, &st))
		formattest.Must(t, os.WriteFile(top+"/results", make([]byte, int64(st.Bavail)*st.Bsize-bytes), 0o600))
	}
}

func TestSaveToSmallDisk(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		dir, leave := smallDisk(t)
		l, ctx := newLeading(t), lamdtest.Context(t)
		l.dir = dir
		leave(220 << 10)
		if _, err := l.Save(ctx, 7, 3, l.dir); apierror.CodeOf(err) != apierror.NoSpace || !strings.Contains(err.Error(), "kB needed, room for") {
			t.Errorf("into the reserve: %v", err)
		}
		if _, err := l.SaveLast(ctx, 7, 3, l.dir); err != nil || l.in(t) != 3 {
			t.Errorf("the last one of a run: %v", err)
		}
		if _, err := l.Save(ctx, 7, 4, l.dir); apierror.CodeOf(err) != apierror.NoSpace || l.in(t) != 3 {
			t.Errorf("epoch %d is there after %v", l.in(t), err)
		}
		leave(236 << 10) // for what it does not share
		l.KeepSuperseded = true
		_, err := l.Save(ctx, 7, 4, l.dir)
		if _, gone := os.Stat(filepath.Join(l.dir, "3")); err != nil || l.in(t) != 4 || gone != nil {
			t.Errorf("an increment: %v; the epoch before: %v", err, gone)
		}
		l.KeepSuperseded = false
		_, err = l.do(ctx, l.Nodes(), claimMax, sharedRequest(nodeapi.SharedBeat, l.dir, &l.log))
		formattest.Must(t, err)
		if _, err := os.Stat(filepath.Join(l.dir, "3")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the superseded epoch stays: %v", err)
		}
	})
}

func TestCrowdedNodeAsksForCollection(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		dir, _ := smallDisk(t)
		l, mux := newLeading(t), http.NewServeMux()
		var asked []scheduler.Collect
		l.Apply = func(_ context.Context, c scheduler.Command) error {
			asked = append(asked, *c.Collect)
			return nil
		}
		l.Routes(mux)
		leader := &nodeapi.Leader{Who: func() (job.NodeID, bool) { return "n2", true }, Peers: lamdtest.Peers(t, lamdtest.Nodes{"n2": mux})}
		k, err := Open("n1", dir, nil, lamdtest.Log(t))
		formattest.Must(t, err)
		defer func() { _ = k.Close() }()
		writeSeries(t, k.store)
		l.log.State = job.Running
		if holds := k.yield(t.Context(), l.State(), leader); !holds || !slices.Equal(asked, []scheduler.Collect{{Job: 7, Before: 4}}) {
			t.Errorf("holds %v, asked for %v", holds, asked)
		}
		if have, err := l.node.stored(7); err != nil || !slices.Equal(have, []job.Epoch{4}) {
			t.Errorf("the holder has epochs %v: %v", have, err)
		}
		if l.log.Epochs = l.log.Epochs[1:]; k.yield(t.Context(), l.State(), leader) || len(asked) != 1 {
			t.Errorf("with one epoch: asked for %v", asked)
		}
	})
}

// A replica that is damaged and cannot be healed is reported, so that it does not count.
func TestCopyReportsSpoiledEpoch(t *testing.T) {
	n1, mux := testNode(t, "n1")
	n2, _ := testNode(t, "n2")
	n2.peers = lamdtest.Peers(t, lamdtest.Nodes{"n1": mux})
	series := writeSeries(t, n1.store)
	r := nodeapi.CopyRequest{Job: 7, Owner: self(), Epoch: 3, From: []job.NodeID{"n1"}, Written: image.Brief(series[0])}
	formattest.Must(t, tryCopy(t, n2, r))
	damage(t, n1, "pages")
	damage(t, n2, "pages")
	r.Epoch, r.Written = 4, image.Brief(series[1])
	if out, err := n2.Copy(lamdtest.Context(t), r); err != nil || out.Failed == "" || !slices.Equal(out.Spoiled, []job.Epoch{3}) {
		t.Errorf("%+v, %v", out, err)
	}
}

func TestOddRecordsInSharedDirectory(t *testing.T) {
	for _, name := range []string{keyName, runsName} {
		for kind, create := range map[string]func(string) error{
			"FIFO":   func(path string) error { return unix.Mkfifo(path, 0o600) },
			"device": func(path string) error { return os.Symlink("/dev/zero", path) },
			"8 GB":   func(path string) error { return errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, 8<<30)) },
		} {
			dir := t.TempDir()
			formattest.Must(t, create(filepath.Join(dir, name)))
			_, err := runs(dir)
			if name == keyName {
				err = known(dir, "")
			}
			if err == nil || !strings.Contains(err.Error(), "read "+filepath.Join(dir, name)) {
				t.Errorf("%s as %s: %v", kind, name, err)
			}
		}
	}
}
