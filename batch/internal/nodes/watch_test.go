package nodes

import (
	"context"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// silentCluster lists its nodes, or has no majority.
type silentCluster struct {
	nodes []control.Node
	lost  func(job.NodeID)
}

func (c silentCluster) Nodes(ctx context.Context) ([]control.Node, error) {
	if c.nodes == nil {
		<-ctx.Done()
	}
	return c.nodes, ctx.Err()
}

func (c silentCluster) DeclareLost(_ context.Context, node job.NodeID) error {
	c.lost(node)
	return nil
}

func TestWatcher(t *testing.T) {
	const never, event = 3 * time.Hour, 100 * time.Second
	suspect := []control.Node{{Node: "a", State: "alive"}, {Node: "b", State: "suspect"}, {Node: "c", State: "alive"}}
	for name, c := range map[string]struct {
		nodes         []control.Node
		spares        int
		ends          []job.NodeID
		dropped, told bool
		least, most   time.Duration
	}{
		"the cluster waits by itself":  {nodes: suspect, least: never, most: never},
		"the batch system gives b up":  {nodes: suspect, dropped: true, told: true, least: event, most: event + calmLook},
		"the agent of b ends":          {nodes: suspect, ends: []job.NodeID{"b"}, told: true, least: event, most: event},
		"no majority":                  {least: leastAwait, most: 2 * leastAwait},
		"no majority, and no spare":    {dropped: true, least: event, most: event + 2*calmLook},
		"no majority, but a spare":     {dropped: true, spares: 1, least: leastAwait, most: 2 * leastAwait},
		"no majority after two losses": {spares: 2, ends: []job.NodeID{"b", "c"}, least: event, most: event + 2*calmLook},
	} {
		faketime.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), never)
			defer cancel()
			begin, ends, told := time.Now(), make(chan job.NodeID, 3), false
			w := &watcher{all: []job.NodeID{"a", "b", "c"}, spares: c.spares, await: leastAwait, ends: ends, note: t.Logf}
			w.cluster = silentCluster{c.nodes, func(node job.NodeID) { told = node == "b"; cancel() }}
			w.hosts = func(context.Context) ([]system.Host, error) {
				if c.dropped && time.Since(begin) >= event {
					return []system.Host{{Name: "a"}, {Name: "c"}}, nil
				}
				return []system.Host{{Name: "a"}, {Name: "b"}, {Name: "c"}}, nil
			}
			time.AfterFunc(event, func() {
				for _, node := range c.ends {
					ends <- node
				}
			})
			w.run(ctx)
			if took := time.Since(begin); took < c.least || took > c.most || told != c.told {
				t.Errorf("%s: after %v, and the cluster was told: %v", name, took, told)
			}
		})
	}
}

func TestOnlyAnsweredTimeCounts(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		began := time.Now()
		read, stop := timeAnswered(t.Context(), func(context.Context) ([]control.Node, error) {
			if time.Since(began) > 4*time.Second {
				return []control.Node{{State: "suspect"}}, nil
			}
			return nil, nil
		})
		defer stop()
		time.Sleep(10500 * time.Millisecond)
		if got := read(); got != 4500*time.Millisecond {
			t.Errorf("%v of 10.5 s count, with an outage after 4 s", got)
		}
	})
}
