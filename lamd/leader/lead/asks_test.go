package lead

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// wideActions is one action of each kind for each of n nodes.
func wideActions(n int) []conduct.Action {
	var out []conduct.Action
	env := []string{"TOKEN=" + strings.Repeat("x", 100)}
	record := &scheduler.Job{ID: 7, Spec: job.Spec{Name: "app", Env: env}}
	epoch := scheduler.Epoch{Epoch: 3, Images: []scheduler.PodImage{{Pod: 0, Written: job.Written{Digest: "d"}}}}
	ref := conduct.Ref(0)
	for i := range n {
		id, pod := nodeName(i), job.PodIndex(i)
		next := func() conduct.Ref { ref++; return ref }
		spec := podapi.PodSpec{Header: podapi.Header{Job: 7}, Spec: record.Spec, Placement: job.PodPlacement{Pod: pod}}
		out = append(out,
			conduct.StartPod{Ref: next(), Job: 7, Pod: pod, Node: id, Spec: spec, Timeout: time.Minute},
			conduct.KillPod{Ref: next(), Job: 7, Pod: pod, Node: id, UpTo: 2, Timeout: time.Minute},
			conduct.Copy{Ref: next(), Job: 7, Epoch: 3, Pod: pod, To: id, From: []job.NodeID{"n00", "n01"}, Urgent: true, Timeout: time.Minute},
			conduct.Seal{Ref: next(), Node: id, Job: record, Epoch: epoch, Timeout: time.Minute},
			conduct.PullBarriers{Ref: next(), Job: 7, Pod: pod, Node: id, Timeout: time.Second},
			conduct.Copy{Ref: next(), Job: 7, Epoch: 3, Pod: pod, To: id, Timeout: time.Minute},
		)
	}
	return out
}

// podOf is what the node of that name has.
func podOf(id job.NodeID) job.PodIndex {
	n, _ := strconv.Atoi(strings.TrimPrefix(string(id), "n"))
	return job.PodIndex(n)
}

func nodeName(i int) job.NodeID { return job.NodeID(fmt.Sprintf("n%02d", i)) }

// taken is an ask that a node takes, and answers with nothing.
func taken[T any](body []byte, do func(T) error) (any, error) {
	var in T
	err := json.Unmarshal(body, &in)
	if err == nil {
		err = do(in)
	}
	return struct{}{}, err
}

// answerAll is a node that takes everything; n03 cannot find the program, n04
// finds no intact image, n07 has no room for one, and n05 is out of order.
func answerAll(t *testing.T) func(job.NodeID, nodeapi.Ask) (any, error) {
	return func(id job.NodeID, a nodeapi.Ask) (any, error) {
		body := lamdtest.JSON(t, a.Body)
		if id == "n05" {
			return nil, apierror.New(apierror.Unavailable, "supervisor of job 7: broken pipe")
		}
		switch a.Kind {
		case nodeapi.Start:
			return taken(body, func(s podapi.PodSpec) error {
				if s.Placement.Pod != podOf(id) || s.Spec.Name != "app" || len(s.Spec.Env) != 1 {
					t.Errorf("%s starts %+v", id, s)
				}
				if id == "n03" {
					return apierror.New(apierror.Impossible, "no such program").WithExit(job.ExitUsage)
				}
				return nil
			})
		case nodeapi.Kill:
			return taken(body, func(r nodeapi.KillRequest) error {
				if r != (nodeapi.KillRequest{Job: 7, Pod: podOf(id), UpTo: 2}) {
					t.Errorf("%s kills %+v", id, r)
				}
				return nil
			})
		case nodeapi.Seal:
			return taken(body, func(r nodeapi.SealRequest) error {
				var j scheduler.Job
				if err := json.Unmarshal(r.Commit.Record, &j); err != nil || j.Spec.Name != "app" || r.Commit.Epoch != 3 {
					t.Errorf("%s seals %+v", id, r)
				}
				return nil
			})
		case nodeapi.Copy:
			out := nodeapi.CopyReply{Damaged: []job.NodeID{"n01"}}
			if id == "n04" {
				out = nodeapi.CopyReply{Damaged: []job.NodeID{"n00", "n01"}, Failed: "no holder could give it"}
			}
			if id == "n07" {
				out = nodeapi.CopyReply{Full: true, Failed: "no space left on device"}
			}
			return out, nil
		case nodeapi.Barriers:
			return []podapi.Barrier{{Pod: podOf(id), Seq: 1}}, nil
		}
		return nil, apierror.New(apierror.Malformed, "part of kind %q", a.Kind)
	}
}

// wideRelay is a relay that does what is asked of each node itself; n06 is dead.
type wideRelay struct {
	t  *testing.T
	do func(job.NodeID, nodeapi.Ask) (any, error)
}

func (wideRelay) Width() int { return 16 }

// Wide takes what is of one kind and step; here all asks are of one job.
func (r wideRelay) Wide(asks []nodeapi.Ask) [][]int {
	groups := map[string][]int{}
	for i, a := range asks {
		groups[string(a.Kind)+a.Step] = append(groups[string(a.Kind)+a.Step], i)
	}
	var out [][]int
	for _, g := range groups {
		if len(g) > r.Width() {
			out = append(out, g)
		}
	}
	return out
}

func (r wideRelay) Call(_ context.Context, asks []nodeapi.Ask) []nodeapi.Done {
	out := make([]nodeapi.Done, len(asks))
	for i, a := range asks {
		out[i].Ref = a.Ref
		if a.Node == "n06" {
			out[i].Failure = &apierror.Error{Code: apierror.Unavailable, Text: "not reached"}
			continue
		}
		if reply, err := r.do(a.Node, a); err != nil {
			out[i].Failure = apierror.Of(err)
		} else {
			out[i].Reply = lamdtest.JSON(r.t, reply)
		}
	}
	return out
}

// TestWideActions: what goes to many nodes goes through the relay, each node gets
// its own, and every answer means what it means when a node is asked directly.
func TestWideActions(t *testing.T) {
	const n = 20
	a := &actor{relay: wideRelay{t, answerAll(t)}}
	rest, batches := a.batch(wideActions(n))
	if len(rest) != n || len(batches) != 5 {
		t.Fatalf("%d batches, %d others", len(batches), len(rest))
	}
	for _, acts := range batches {
		dones := a.callAll(lamdtest.Context(t), acts)
		if len(dones) != n {
			t.Errorf("%d answers", len(dones))
		}
		for i, d := range dones {
			a, _ := askOf(acts[i])
			if uint64(d.Ref) != a.Ref {
				t.Errorf("answer %d to %d", d.Ref, a.Ref)
			}
			checkWide(t, a, d)
		}
	}
}

// TestNotWide: what follows a pod's write does not wait for the others, nor do
// copies that nobody waits for; and without a relay every pod is asked directly.
func TestNotWide(t *testing.T) {
	of := func(op podapi.Op, n int) []conduct.Action {
		var out []conduct.Action
		for i := range n {
			out = append(out, conduct.Call{Ref: conduct.Ref(i), Job: 7, Node: nodeName(i), Request: podapi.PhaseRequest{Op: op}})
		}
		return out
	}
	with := &actor{relay: wideRelay{t: t}}
	for name, c := range map[string]struct {
		a    *actor
		acts []conduct.Action
		wide int
	}{
		"freezes":           {with, of(podapi.OpFreeze, 17), 17},
		"writes":            {with, of(podapi.OpWrite, 40), 0},
		"no relay":          {&actor{}, of(podapi.OpFreeze, 17), 0},
		"nobody":            {nil, of(podapi.OpFreeze, 17), 0},
		"different ops":     {with, append(of(podapi.OpStop, 12), of(podapi.OpRestore, 12)...), 0},
		"among other kinds": {with, append(of(podapi.OpCommit, 18), conduct.Drop{}, conduct.Seal{Job: &scheduler.Job{}}), 18},
	} {
		rest, batches := c.a.batch(c.acts)
		wide := 0
		for _, b := range batches {
			wide += len(b)
		}
		if wide != c.wide || len(rest)+wide != len(c.acts) {
			t.Errorf("%s: %d wide, %d others of %d actions", name, wide, len(rest), len(c.acts))
		}
	}
}

func checkWide(t *testing.T, a nodeapi.Ask, d conduct.Done) {
	t.Helper()
	var kind apierror.Code
	exit := 0
	switch {
	case a.Node == "n05" || a.Node == "n06":
		kind, exit = apierror.Unavailable, job.ExitNoNodes
		if a.Node == "n06" {
			exit = 0
		}
	case a.Node == "n03" && a.Kind == nodeapi.Start:
		kind, exit = apierror.Impossible, job.ExitUsage
	case a.Node == "n04" && a.Kind == nodeapi.Copy:
		kind = apierror.NoCopy
	case a.Node == "n07" && a.Kind == nodeapi.Copy:
		kind = apierror.NoSpace
	case a.Kind == nodeapi.Copy:
		if !slices.Equal(d.Damaged, []job.NodeID{"n01"}) {
			t.Errorf("%s: damaged %v", a.Node, d.Damaged)
		}
	case a.Kind == nodeapi.Barriers:
		if len(d.Barriers) != 1 || d.Barriers[0].Pod != podOf(a.Node) {
			t.Errorf("%s: barriers %+v", a.Node, d.Barriers)
		}
	}
	if (kind == "") != (d.Failure == nil) || d.Failure != nil && (d.Failure.Code != kind || d.Failure.Exit != exit) {
		t.Errorf("%s %s: %+v, want %q, exit %d", a.Kind, a.Node, d.Failure, kind, exit)
	}
}

// TestARecordIsEncodedOnce: the holders of an epoch share its record, and get no other one's.
func TestARecordIsEncodedOnce(t *testing.T) {
	one, other := &scheduler.Job{ID: 7}, &scheduler.Job{ID: 8}
	var k asker
	var records []*byte
	for i, s := range []conduct.Seal{
		{Job: one, Epoch: scheduler.Epoch{Epoch: 3}},
		{Job: one, Epoch: scheduler.Epoch{Epoch: 3}},
		{Job: one, Epoch: scheduler.Epoch{Epoch: 4}},
		{Job: other, Epoch: scheduler.Epoch{Epoch: 4}},
	} {
		s.Ref, s.Node = conduct.Ref(i+1), nodeName(i)
		got, ok := k.of(s)
		if want, _ := askOf(s); !ok || !reflect.DeepEqual(got, want) {
			t.Fatalf("seal %d: %+v, want %+v", i, got, want)
		}
		records = append(records, &got.Body.(nodeapi.SealRequest).Commit.Record[0])
	}
	if records[0] != records[1] {
		t.Error("the same record was encoded twice")
	}
}

// TestLongBooksGoThroughTheTree, which shortens them, even if only one pod is asked.
func TestLongBooksGoThroughTheTree(t *testing.T) {
	asked, book := 0, make([]job.PodAddress, 100)
	a := &actor{relay: wideRelay{t, func(job.NodeID, nodeapi.Ask) (any, error) {
		asked++
		return podapi.PhaseReply{}, nil
	}}}
	for i, act := range []conduct.Action{
		conduct.StartPod{Ref: 1, Node: "n01", Timeout: time.Minute, Spec: podapi.PodSpec{Book: book}},
		conduct.Call{Ref: 1, Node: "n01", Timeout: time.Minute, Request: podapi.PhaseRequest{Op: podapi.OpRestore, Book: book}},
	} {
		if d := a.do(t.Context(), act); d.Ref != 1 || d.Failure != nil || asked != i+1 {
			t.Errorf("%T: %+v, after %d messages of the tree", act, d, asked)
		}
	}
}
