package lead

import (
	"fmt"
	"testing"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

func TestProgress(t *testing.T) {
	j := &scheduler.Job{ID: 7, Incarnation: 1}
	st := &scheduler.State{Jobs: map[job.ID]*scheduler.Job{7: j}, Nodes: map[job.NodeID]scheduler.Node{"n1": {State: scheduler.Alive}}}
	var p progress
	task := func(id uint32, stage meter.Stage, done int64, ended bool) meter.Reading {
		return meter.Reading{Subject: meter.Subject{Job: 7}, ID: id, Stage: stage, Done: done * stride / 2, Ended: ended}
	}
	hear := func(news int, listed string, all ...meter.Reading) {
		t.Helper()
		got, text := len(p.hear(st, "n1", all)), ""
		for _, r := range p.list(st, j) {
			text += fmt.Sprintf("%s:%d ", r.Stage, 2*r.Done/stride)
		}
		if got != news || text != listed {
			t.Errorf("%d events and %q, want %d and %q", got, text, news, listed)
		}
	}
	hear(0, "write:1 ", task(1, meter.Write, 1, false))
	hear(1, "write:2 ", task(1, meter.Write, 2, false))
	hear(0, "write:2 ", task(1, meter.Write, 2, false)) // it hangs
	hear(1, "write:9 copy:0 ", task(1, meter.Write, 9, true), task(2, meter.Copy, 0, false))
	hear(0, "write:9 ") // the copy has failed
	hear(1, "write:2 ", task(3, meter.Write, 2, true))
	j.Incarnation++
	hear(0, "load:1 ", task(3, meter.Write, 2, true), task(4, meter.Load, 1, false))
	j.Retired = true
	if hear(0, ""); len(p.of) > 0 {
		t.Errorf("left: %v", p.of)
	}
}

// Only a count that changes is progress, and the pods of its job hear of it.
func TestWorkOfSupervisors(t *testing.T) {
	j := &scheduler.Job{ID: 7}
	st := &scheduler.State{Jobs: map[job.ID]*scheduler.Job{7: j}, Nodes: map[job.NodeID]scheduler.Node{"n1": {State: scheduler.Alive}}}
	var p progress
	for _, c := range []struct {
		count         int64
		awaited, news string
		echo          uint64
	}{
		{5, "", "[{7 0 n1 true }]", 1},
		{5, "", "[]", 1},
		{5, "a disk", "[{7 0 n1 false a disk}]", 1},
		{6, "", "[{7 0 n1 true }]", 2},
	} {
		news := p.hear(st, "n1", []meter.Reading{{Subject: meter.Subject{Job: 7}, Stage: meter.Work, Done: c.count, Awaited: c.awaited}})
		g := p.echo(nodeapi.LeaseGrant{Headers: []nodeapi.PodHeader{{Header: podapi.Header{Job: 7}}}})
		if fmt.Sprint(news) != c.news || g.Headers[0].Progress != c.echo || len(p.list(st, j)) > 0 {
			t.Errorf("%+v: news %v, echo %d, listed %v", c, news, g.Headers[0].Progress, p.list(st, j))
		}
	}
}
