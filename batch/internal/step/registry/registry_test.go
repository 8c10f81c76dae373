package registry

import (
	"encoding/binary"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/test/formattest"
)

func TestStepsWaitForRoom(t *testing.T) {
	const steps, cpus = 8, 3
	path := filepath.Join(t.TempDir(), "steps")
	request := layout.Request{Nodes: layout.Allocation{{Name: "a", CPUs: cpus}}, Tasks: 1, MinNodes: 1, MaxNodes: 1, CPUsPerTask: 1, Exact: true}
	var busy [cpus]atomic.Bool
	var waiting atomic.Int32
	var all errgroup.Group
	ids, queued := make([]int, steps), make(chan struct{})
	for i := range steps {
		all.Go(func() error {
			r, err := Open(path)
			if err != nil {
				return err
			}
			g, err := r.Reserve(t.Context(), request, Srun{}, func() {
				if waiting.Add(1) == steps-cpus {
					close(queued)
				}
			})
			if err != nil {
				return err
			}
			cpu := g.Layout[0].CPUs[0]
			if ids[i] = g.ID; busy[cpu].Swap(true) {
				t.Errorf("CPU %d is given twice", cpu)
			} else {
				<-queued
			}
			busy[cpu].Store(false)
			return r.Close()
		})
	}
	err := all.Wait()
	if slices.Sort(ids); err != nil || !slices.Equal(ids, []int{0, 1, 2, 3, 4, 5, 6, 7}) {
		t.Errorf("ids %v: %v", ids, err)
	}
}

func TestVersions(t *testing.T) {
	request := layout.Request{Nodes: layout.Allocation{{Name: "a", CPUs: 1}}, Tasks: 1, MinNodes: 1, MaxNodes: 1, CPUsPerTask: 1}
	for text, released := range map[string]bool{`{"NextID":7,"Steps":null}`: true, `{"version":99,"NextID":"7"}`: false} {
		path := filepath.Join(t.TempDir(), "steps")
		header, err := binary.Append(nil, binary.BigEndian, []int64{16, int64(len(text))})
		formattest.Write(t, path, string(header)+text)
		r, openErr := Open(path)
		formattest.Must(t, err, openErr)
		if g, err := r.try(request, Srun{}); !released {
			formattest.Names(t, err, path)
		} else if err != nil || g.ID != 7 {
			t.Errorf("in the registry of a release: %v, %v", g, err)
		}
		formattest.Must(t, r.Close())
	}
}
