package images

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// heldOf makes what a store holds of an epoch of job 7 with two pods: have lists
// the pods whose images are there; make tells one make of an epoch from another.
func heldOf(t *testing.T, epoch job.Epoch, mark string, have ...job.PodIndex) nodeapi.HeldEpoch {
	t.Helper()
	digests := map[job.PodIndex]string{0: mark + "0", 1: mark + "1"}
	j := scheduler.Job{ID: 7, Spec: job.Spec{UID: 1000, Name: mark}, Epochs: []scheduler.Epoch{{Epoch: epoch, Images: []scheduler.PodImage{
		{Pod: 0, Written: job.Written{Digest: digests[0], Ranks: []job.Rank{0}}, Holders: []job.NodeID{"gone"}},
		{Pod: 1, Written: job.Written{Digest: digests[1], Ranks: []job.Rank{1}}},
	}}}}
	h := nodeapi.HeldEpoch{
		Commit: image.Commit{Job: 7, Epoch: epoch, SetDigest: image.SetDigest(digests), Pods: digests, Record: lamdtest.JSON(t, j)},
		Pods:   map[job.PodIndex]string{}, UID: 1000, GID: 100,
	}
	for _, p := range have {
		h.Pods[p] = digests[p]
	}
	return h
}

// recordOf reads the job record of an epoch.
func recordOf(t *testing.T, h nodeapi.HeldEpoch) (j scheduler.Job) {
	t.Helper()
	lamdtest.Parse(t, h.Commit.Record, &j)
	return j
}

func TestAssemble(t *testing.T) {
	damaged := heldOf(t, 3, "a", 0, 1)
	damaged.Pods[1] = "another digest"
	foreign := heldOf(t, 3, "b") // the same number, given by another cluster
	foreign.Commit.RaftIndex = 99
	other := heldOf(t, 3, "a", 0, 1)
	other.Commit.Record = json.RawMessage(`{"id": 8}`)
	broken := heldOf(t, 3, "a", 0, 1)
	broken.Commit.Record = json.RawMessage(`{`)
	forged := heldOf(t, 3, "a", 0, 1)
	forged.Commit.Record = lamdtest.JSON(t, scheduler.Job{ID: 7, Spec: job.Spec{Groups: []uint32{0}}, Epochs: recordOf(t, forged).Epochs})
	stolen := heldOf(t, 3, "a", 0, 1)
	stolen.UID++
	brief := func(h nodeapi.HeldEpoch) nodeapi.HeldEpoch {
		h.Commit.Brief, h.Commit.Pods, h.Commit.Record, h.Commit.RaftIndex = true, nil, json.RawMessage("null"), 99
		return h
	}
	for name, c := range map[string]struct {
		held  map[job.NodeID][]nodeapi.HeldEpoch
		want  job.Epoch // asked for
		epoch job.Epoch // got; 0 when refused
		by    [][]job.NodeID
		say   string
	}{
		"nothing": {say: "no committed image of job 7"},
		"one node has the record": {
			held:  map[job.NodeID][]nodeapi.HeldEpoch{"n1": {brief(heldOf(t, 3, "a", 1))}, "n2": {heldOf(t, 3, "a", 0)}},
			epoch: 3, by: [][]job.NodeID{{"n2"}, {"n1"}},
		},
		"no node has the record": {held: map[job.NodeID][]nodeapi.HeldEpoch{"n1": {brief(heldOf(t, 3, "a", 1))}}, say: "first ranks are missing"},
		"one node": {
			held: map[job.NodeID][]nodeapi.HeldEpoch{"n1": {heldOf(t, 3, "a", 0, 1)}}, epoch: 3, by: [][]job.NodeID{{"n1"}, {"n1"}},
		},
		"spread": {
			held:  map[job.NodeID][]nodeapi.HeldEpoch{"n2": {heldOf(t, 3, "a", 0, 1)}, "n1": {heldOf(t, 3, "a", 1)}},
			epoch: 3, by: [][]job.NodeID{{"n2"}, {"n1", "n2"}},
		},
		"newest": {
			held:  map[job.NodeID][]nodeapi.HeldEpoch{"n1": {heldOf(t, 3, "a", 0, 1), heldOf(t, 12, "c", 0, 1), heldOf(t, 5, "d", 0, 1)}},
			epoch: 12, by: [][]job.NodeID{{"n1"}, {"n1"}},
		},
		"newest incomplete": {
			held:  map[job.NodeID][]nodeapi.HeldEpoch{"n1": {heldOf(t, 3, "a", 0, 1), heldOf(t, 4, "c", 0)}},
			epoch: 3, by: [][]job.NodeID{{"n1"}, {"n1"}},
		},
		"asked": {
			held:  map[job.NodeID][]nodeapi.HeldEpoch{"n1": {heldOf(t, 3, "a", 0, 1), heldOf(t, 4, "c", 0, 1)}},
			want:  3,
			epoch: 3, by: [][]job.NodeID{{"n1"}, {"n1"}},
		},
		"asked, not there": {held: map[job.NodeID][]nodeapi.HeldEpoch{"n1": {heldOf(t, 3, "a", 0, 1)}}, want: 2, say: "no committed image"},
		"asked, incomplete": {
			held: map[job.NodeID][]nodeapi.HeldEpoch{"n1": {heldOf(t, 3, "a", 0, 1), heldOf(t, 4, "c", 0)}}, want: 4, say: "no intact image for ranks [1]",
		},
		"missing": {held: map[job.NodeID][]nodeapi.HeldEpoch{"n1": {heldOf(t, 3, "a", 1)}}, say: "epoch 3: no intact image for ranks [0]"},
		"the newest one's reason": {
			held: map[job.NodeID][]nodeapi.HeldEpoch{"n1": {heldOf(t, 3, "a", 1), heldOf(t, 4, "c", 0)}}, say: "epoch 4: no intact image for ranks [1]",
		},
		"digest differs": {held: map[job.NodeID][]nodeapi.HeldEpoch{"n1": {damaged}}, say: "no intact image for ranks [1]"},
		"digest differs here only": {
			held:  map[job.NodeID][]nodeapi.HeldEpoch{"n1": {damaged}, "n2": {heldOf(t, 3, "a", 1)}},
			epoch: 3, by: [][]job.NodeID{{"n1"}, {"n2"}},
		},
		"two makes": {
			held:  map[job.NodeID][]nodeapi.HeldEpoch{"n1": {foreign}, "n2": {heldOf(t, 3, "a", 0, 1)}},
			epoch: 3, by: [][]job.NodeID{{"n2"}, {"n2"}},
		},
		"a record that claims to be root's": {
			held: map[job.NodeID][]nodeapi.HeldEpoch{"n1": {forged}}, epoch: 3, by: [][]job.NodeID{{"n1"}, {"n1"}},
		},
		"of two users":          {held: map[job.NodeID][]nodeapi.HeldEpoch{"n1": {stolen}, "n2": {heldOf(t, 3, "a", 0, 1)}}, say: "several users"},
		"record of another job": {held: map[job.NodeID][]nodeapi.HeldEpoch{"n1": {other}}, say: "another job"},
		"record damaged":        {held: map[job.NodeID][]nodeapi.HeldEpoch{"n1": {broken}}, say: "record"},
	} {
		t.Run(name, func(t *testing.T) {
			j, err := assemble(c.held, 7, c.want)
			if c.epoch == 0 {
				if apierror.CodeOf(err) != apierror.NoSuch || !strings.Contains(err.Error(), c.say) {
					t.Fatalf("got %v", err)
				}
				return
			}
			if err != nil || len(j.Epochs) != 1 || j.Epochs[0].Epoch != c.epoch {
				t.Fatalf("%+v, %v", j.Epochs, err)
			}
			if s := j.Spec; s.UID != 1000 || s.GID != 100 || s.Groups != nil {
				t.Errorf("runs as %d:%d %v", s.UID, s.GID, s.Groups)
			}
			for i, by := range c.by {
				if diff := cmp.Diff(by, j.Epochs[0].Images[i].Holders); diff != "" {
					t.Errorf("holders of pod %d: %s", i, diff)
				}
			}
		})
	}
}

// A number that was given in an earlier cluster, to an epoch that is not gone
// back to or to a checkpoint that came to nothing, is not given again: stores refuse it.
func TestRestartKeepsNumbers(t *testing.T) {
	n, _ := testNode(t, "n1")
	writeImage(t, n.store) // epoch 3 of job 7
	dir, err := n.store.Job(7)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = dir.Close() }()
	c := heldOf(t, 3, "a").Commit
	if err := errors.Join(dir.MarkCommitted(c), dir.Remove(6)); err != nil { // a checkpoint that was abandoned
		t.Fatal(err)
	}
	here, err := heldEpochs(dir, nil)
	if err != nil || len(here) != 1 || here[0].Last != 6 {
		t.Fatalf("%+v, %v", here, err)
	}
	there := heldOf(t, 3, "a", 0, 1)
	there.Last, there.UID = 4, here[0].UID
	j, err := assemble(map[job.NodeID][]nodeapi.HeldEpoch{"n1": here, "n2": {there}}, 7, 0)
	if err != nil || j.LastEpoch != 6 {
		t.Errorf("the newest number is %d, want 6: %v", j.LastEpoch, err)
	}
}

// All nodes are asked at the same time what they hold: each answers only when
// all were asked. One does not answer at all.
func TestAskAllAtOnce(t *testing.T) {
	const n = askAtOnce + 2
	var mu sync.Mutex
	asked := 0
	all := make(chan struct{})
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		if asked++; asked == n-1 {
			close(all)
		}
		mu.Unlock()
		select {
		case <-all:
		case <-r.Context().Done():
			return
		}
		nodeapi.WriteJSON(w, []nodeapi.HeldEpoch{heldOf(t, 3, "a", 0, 1)})
	})
	at := lamdtest.Nodes{}
	for i := range n {
		at[job.NodeID(fmt.Sprintf("n%02d", i))] = handler
	}
	at["n07"] = nil
	s := &Stores{Nodes: func() []job.NodeID { return slices.Collect(maps.Keys(at)) }, Peers: lamdtest.Peers(t, at), Log: lamdtest.Log(t)}
	j, err := s.Collect(lamdtest.Context(t), 7, 0)
	if err != nil {
		t.Fatal(err)
	}
	if h := j.Epochs[0].Images[1].Holders; len(h) != n-1 || slices.Contains(h, "n07") {
		t.Errorf("holders %v", h)
	}
}

// The epoch before comes along when the record of the newest names it and it is
// whole: a second way back.
func TestRestartKeepsTheEpochBefore(t *testing.T) {
	two := func(mark string) nodeapi.HeldEpoch {
		older, newest := heldOf(t, 2, mark), heldOf(t, 3, "a", 0, 1)
		var o, j scheduler.Job
		lamdtest.Parse(t, older.Commit.Record, &o)
		lamdtest.Parse(t, newest.Commit.Record, &j)
		o.Epochs[0].SetDigest = older.Commit.SetDigest
		j.Epochs = []scheduler.Epoch{o.Epochs[0], j.Epochs[0]}
		newest.Commit.Record = lamdtest.JSON(t, j)
		return newest
	}
	for name, c := range map[string]struct {
		held []nodeapi.HeldEpoch
		want []job.Epoch
	}{
		"whole":                   {[]nodeapi.HeldEpoch{two("a"), heldOf(t, 2, "a", 0, 1)}, []job.Epoch{2, 3}},
		"not whole":               {[]nodeapi.HeldEpoch{two("a"), heldOf(t, 2, "a", 1)}, []job.Epoch{3}},
		"of another make":         {[]nodeapi.HeldEpoch{two("a"), heldOf(t, 2, "b", 0, 1)}, []job.Epoch{3}},
		"not in the record":       {[]nodeapi.HeldEpoch{heldOf(t, 3, "a", 0, 1), heldOf(t, 2, "a", 0, 1)}, []job.Epoch{3}},
		"the newest is not whole": {[]nodeapi.HeldEpoch{heldOf(t, 3, "a", 0), heldOf(t, 2, "a", 0, 1)}, []job.Epoch{2}},
	} {
		t.Run(name, func(t *testing.T) {
			j, err := assemble(map[job.NodeID][]nodeapi.HeldEpoch{"n1": c.held}, 7, 0)
			if err != nil {
				t.Fatal(err)
			}
			var got []job.Epoch
			for _, e := range j.Epochs {
				got = append(got, e.Epoch)
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("epochs %v, want %v", got, c.want)
			}
		})
	}
}

// How much was printed counts for the very epoch, not for another make of it.
func TestPrinted(t *testing.T) {
	held := nodeapi.HeldEpoch{Commit: image.Commit{Job: 7, Epoch: 3, SetDigest: "a"}}
	held.Stdio = []image.StdioCount{{Rank: 0, FD: 0, Bytes: 5}, {Rank: 0, FD: 1, Bytes: 12}}
	other := nodeapi.HeldEpoch{Commit: image.Commit{Job: 7, Epoch: 3, SetDigest: "b"}}
	other.Stdio = []image.StdioCount{{Rank: 0, FD: 1, Bytes: 4}}
	n1 := http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) { nodeapi.WriteJSON(rw, []nodeapi.HeldEpoch{held, other}) })
	s := &Stores{Nodes: func() []job.NodeID { return []job.NodeID{"n1"} }, Peers: lamdtest.Peers(t, lamdtest.Nodes{"n1": n1}), Log: lamdtest.Log(t)}
	if got := s.Printed(lamdtest.Context(t), 7, scheduler.Epoch{Epoch: 3, SetDigest: "a"}).String(); got != "0.1:12" {
		t.Errorf("printed %q", got)
	}
}
