package images

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// damage changes the stored image of pod 0 of job 7 at epoch 3.
func damage(t *testing.T, n *Keeper, how string) {
	t.Helper()
	dir := filepath.Join(n.Dir(7), "3", "pod0")
	files, err := filepath.Glob(dir + "/*")
	if err != nil || len(files) < 2 {
		t.Fatalf("%v, %v", files, err)
	}
	for _, f := range files {
		isManifest := filepath.Base(f) == image.ManifestName
		if (how == "manifest") != isManifest && how != "gone" {
			continue
		}
		if how == "gone" {
			err = os.Remove(f)
		} else {
			var b []byte
			if b, err = os.ReadFile(f); err == nil {
				b[len(b)/2] ^= 1
				err = os.WriteFile(f, b, 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if how == "gone" {
		err = os.Remove(dir)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// A recovery reads around damaged copies, brings its own anew, and tells who
// has none; when nobody has one it says so, and only then.
func TestDamagedImages(t *testing.T) {
	for name, c := range map[string]struct {
		own, other string // damage here and at n1; "" = intact, "dead" = n1 does not answer
		failed     bool
		hopeless   bool // ... as nobody has it
		damaged    []job.NodeID
		digests    bool // as in a restart of all ranks
	}{
		"intact":                      {},
		"own pages":                   {own: "pages", damaged: []job.NodeID{"n2"}},
		"own pages, by SHA-256":       {own: "pages", damaged: []job.NodeID{"n2"}, digests: true},
		"both, by SHA-256":            {own: "pages", other: "pages", failed: true, hopeless: true, damaged: []job.NodeID{"n2", "n1"}, digests: true},
		"own manifest":                {own: "manifest", damaged: []job.NodeID{"n2"}},
		"own is gone":                 {own: "gone", damaged: []job.NodeID{"n2"}},
		"both, pages":                 {own: "pages", other: "pages", failed: true, hopeless: true, damaged: []job.NodeID{"n2", "n1"}},
		"both, manifest and gone":     {own: "manifest", other: "gone", failed: true, hopeless: true, damaged: []job.NodeID{"n2", "n1"}},
		"own, the other one is dead":  {own: "pages", other: "dead", failed: true, damaged: []job.NodeID{"n2"}},
		"the other one is not needed": {other: "pages"},
	} {
		t.Run(name, func(t *testing.T) {
			n1, mux1 := testNode(t, "n1")
			n2, _ := testNode(t, "n2")
			n2.peers = lamdtest.Peers(t, lamdtest.Nodes{"n1": mux1})
			r := nodeapi.CopyRequest{Job: 7, Owner: self(), Epoch: 3, From: []job.NodeID{"n1"}, Written: image.Brief(writeImage(t, n1.store))}
			if err := tryCopy(t, n2, r); err != nil {
				t.Fatal(err)
			}
			if c.own != "" {
				damage(t, n2, c.own)
			}
			switch c.other {
			case "":
			case "dead":
				n2.peers = lamdtest.Peers(t, lamdtest.Nodes{"n1": nil})
			default:
				damage(t, n1, c.other)
			}
			r.From, r.Urgent, r.Digests = []job.NodeID{"n1", "n2"}, true, c.digests
			out, err := n2.Copy(lamdtest.Context(t), r)
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(out.Damaged, c.damaged) {
				t.Errorf("damaged %v, want %v", out.Damaged, c.damaged)
			}
			if (out.Failed != "") != c.failed || out.Hopeless(r) != c.hopeless {
				t.Errorf("%+v, want failed %v, hopeless %v", out, c.failed, c.hopeless)
			}
			if !c.failed {
				if err := verify(t, n2.store); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// A node that is out of descriptors cannot read its image; it says so, and does
// not take it for a damaged one.
func TestUnreadIsNotDamaged(t *testing.T) {
	n1, _ := testNode(t, "n1")
	r := nodeapi.CopyRequest{Job: 7, Owner: self(), Epoch: 3, From: []job.NodeID{"n1"}, Written: writeImage(t, n1.store), Urgent: true}
	var whole unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &whole); err != nil {
		t.Fatal(err)
	}
	failed := 0
	for limit := uint64(3); ; limit++ {
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: limit, Max: whole.Max}); err != nil {
			t.Fatal(err)
		}
		out, err := n1.Copy(lamdtest.Context(t), r)
		reply, cerr := n1.Check(lamdtest.Context(t), r.Check())
		if serr := unix.Setrlimit(unix.RLIMIT_NOFILE, &whole); serr != nil {
			t.Fatal(serr)
		}
		if len(out.Damaged) > 0 || reply.Damaged != "" {
			t.Fatalf("%d descriptors: damaged: %v, %q", limit, out.Damaged, reply.Damaged)
		}
		if verr := verify(t, n1.store); verr != nil {
			t.Fatalf("%d descriptors: the image was touched: %v", limit, verr)
		}
		if err == nil && cerr == nil {
			break
		}
		if failed++; limit == 1000 {
			t.Fatalf("fails with enough descriptors: %v, %v", err, cerr)
		}
	}
	if failed < 3 {
		t.Errorf("only %d attempts failed", failed)
	}
}
