package api

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

func TestProgress(t *testing.T) {
	read := func(pod job.PodIndex, e job.Epoch, stage meter.Stage, done, total int64) meter.Reading {
		return meter.Reading{Subject: meter.Subject{Job: 1, Pod: pod, Epoch: e}, Stage: stage, Done: done, Total: total, Ended: done == total}
	}
	writing := func(j *scheduler.Job) { j.Tentative = &scheduler.TentativeEpoch{Epoch: 5} }
	written := []meter.Reading{read(0, 5, meter.Write, 100, 100), read(1, 5, meter.Write, 50, 200), read(0, 5, meter.Copy, 10, 90), read(1, 4, meter.Copy, 7, 7)}
	lost := func(waits bool) func(*scheduler.Job) {
		return func(j *scheduler.Job) {
			j.Recovery = &scheduler.Recovery{Epoch: 4, Waiting: waits, Lost: []scheduler.LostPod{{Pod: 0}, {Pod: 1}}}
		}
	}
	for name, c := range map[string]struct {
		query  string
		uid    uint32
		change func(*scheduler.Job)
		heard  []meter.Reading
		want   string
	}{
		"checkpoint":     {"job=1", 1000, writing, written, "{[{write 150 300} {copy 10 290}] false}"},
		"sent meanwhile": {"job=1", 1000, writing, append(written[:4:4], read(1, 5, meter.Copy, 30, 40)), "{[{write 150 300} {copy 40 290}] false}"},
		"its node":       {"node=n9&node=n2", 1000, writing, written, "{[{write 150 300} {copy 10 290}] false}"},
		"another node":   {"node=n9", 1000, writing, written, "{[] false}"},
		"another user":   {"", 54321, writing, written, "{[] false}"},
		"long over":      {"job=1", 1000, func(*scheduler.Job) {}, written[3:], "{[] false}"},
		"recovery":       {"job=1", 1000, lost(false), []meter.Reading{read(0, 4, meter.Load, 5, 20)}, "{[{load 5 60}] true}"},
		"needs a spare":  {"job=1", 1000, lost(true), nil, "{[] false}"},
	} {
		j := &scheduler.Job{
			ID: 1, State: job.Running, Spec: job.Spec{UID: 1000, Replicas: 2}, Pods: []scheduler.Pod{{Node: "n1"}, {Index: 1, Node: "n2"}},
			Epochs: []scheduler.Epoch{{Epoch: 4, Images: []scheduler.PodImage{{Bytes: 30}, {Bytes: 40}}}},
		}
		c.change(j)
		st := &scheduler.State{Jobs: map[job.ID]*scheduler.Job{1: j}, Nodes: map[job.NodeID]scheduler.Node{
			"n1": {ID: "n1", State: scheduler.Alive}, "n2": {ID: "n2", State: scheduler.Alive},
		}}
		a := New(Config{
			State:    func() *scheduler.State { return st },
			Readings: func(*scheduler.Job) []meter.Reading { return append([]meter.Reading{}, c.heard...) },
		})
		ctx := control.WithCaller(t.Context(), control.Caller{UID: c.uid})
		got, err := a.progress(httptest.NewRequestWithContext(ctx, http.MethodGet, "/v1/progress?"+c.query, nil))
		if err != nil || fmt.Sprint(got) != c.want {
			t.Errorf("%s: %v, %v; want %s", name, got, err, c.want)
		}
	}
}
