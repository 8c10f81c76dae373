package scale

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// Measured is what this machine has shown.
type Measured struct {
	Cores      int             `json:"cores"`
	MessageUS  float64         `json:"message_us"` // these three as in Model
	ByteNS     float64         `json:"byte_ns"`
	ImageBytes int             `json:"image_bytes"`
	Clusters   map[int]Figures `json:"clusters"` // medians, by the number of nodes with ranks

	Pairing PairingCost `json:"pairing,omitzero"`
}

// Measure boots a local cluster of each size with the program lam, and has a job that sleeps go
// through checkpoints and the loss of a node there, rounds times. It calls tell before each boot.
// Nothing is left behind.
//
// Expected errors: what lam and the daemons said; the context's.
func Measure(ctx context.Context, lam string, sizes []int, rounds int, tell func(nodes int)) (Measured, error) {
	m := Measured{Cores: runtime.NumCPU(), Clusters: map[int]Figures{}}
	if err := m.messages(ctx); err != nil {
		return m, fmt.Errorf("measure messages: %w", err)
	}
	var err error
	if m.Pairing, err = measurePairing(); err != nil {
		return m, fmt.Errorf("measure pairing: %w", err)
	}
	for _, n := range sizes {
		tell(n)
		if err := m.cluster(ctx, lam, n, rounds); err != nil {
			return m, fmt.Errorf("measure %d nodes: %w", n, err)
		}
	}
	return m, nil
}

// trial is a job in a real cluster.
type trial struct {
	*bench.Cluster
	id         job.ID
	values     map[string][]float64
	imageBytes int
}

func (m *Measured) cluster(ctx context.Context, lam string, nodes, rounds int) (err error) {
	dir, err := os.MkdirTemp("", "lamscale")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	t := trial{values: map[string][]float64{}}
	if t.Cluster, err = bench.Boot(ctx, bench.BootOptions{Lam: lam, Dir: dir, Nodes: nodes, Spares: 1, Slots: 1}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.Halt(ctx)) }()
	if err := t.play(ctx, dir+"/work", nodes, rounds); err != nil {
		return err
	}
	m.Clusters[nodes], m.ImageBytes = Figures{}, t.imageBytes/nodes
	for name, v := range t.values {
		m.Clusters[nodes][name] = bench.Summarize(v).Median
	}
	return nil
}

// play runs the job in dir, and ends it after the rounds.
func (t *trial) play(ctx context.Context, dir string, nodes, rounds int) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Duration(1+rounds)*time.Minute)
	defer cancel()
	run, err := t.Submit(ctx, "sleep", nil, "-n", strconv.Itoa(nodes), "-wdir", dir, "--ckpt-interval", "1h", "sleep", "3600")
	if err != nil {
		return err
	}
	defer run.Stop()
	t.id = run.ID
	_, err = t.AwaitState(ctx, t.id, job.Running)
	for i := 0; i < rounds && err == nil; i++ {
		err = t.round(ctx)
	}
	return err
}

// round takes checkpoints and loses a node. The first checkpoint holds everything, and does not count.
func (t *trial) round(ctx context.Context) error {
	var committed []map[string]any
	for i := range 1 + checkpoints {
		wait.Sleep(ctx, 300*time.Millisecond) // for what follows the one before
		took, e, err := t.await(ctx, "checkpoint.committed", func() error {
			_, err := t.Client().Checkpoint(ctx, t.id)
			return err
		})
		if err != nil {
			return err
		}
		if i > 0 {
			bytes, _ := e.Data["new_bytes"].(float64)
			committed, t.imageBytes = append(committed, e.Data), int(bytes)
			t.values[Commit] = append(t.values[Commit], took)
		}
	}
	wait.Sleep(ctx, 300*time.Millisecond)
	bill, err := t.lose(ctx)
	for _, c := range committed {
		for name, v := range figuresOf(c, bill) {
			t.values[name] = append(t.values[name], v)
		}
	}
	return err
}

// lose powers off a non-leader node with ranks, and has it return as the spare.
func (t *trial) lose(ctx context.Context) (bill map[string]float64, err error) {
	nodes, err := t.Client().Nodes(ctx)
	if err != nil {
		return nil, err
	}
	nodes = slices.DeleteFunc(nodes, func(n control.Node) bool { return len(n.Ranks) == 0 || n.Raft == "leader" })
	if len(nodes) == 0 {
		return nil, errors.New("no node has ranks but the leader")
	}
	victim := nodes[len(nodes)-1].Node
	took, _, err := t.await(ctx, "node.dead", func() error { return t.Fail(ctx, victim) })
	if err != nil {
		return nil, err
	}
	t.values[Detect] = append(t.values[Detect], took)
	d, err := t.AwaitState(ctx, t.id, job.Running)
	if err != nil {
		return nil, err
	}
	if len(d.Bills) == 0 {
		return nil, fmt.Errorf("the job has not recovered from the loss of %s", victim)
	}
	_, _, err = t.await(ctx, "node.joined", func() error { return t.Revive(ctx, victim) })
	return d.Bills[len(d.Bills)-1].MS, err
}

// await calls do, and returns the next event of a name and how many milliseconds after the call it was proposed.
func (t *trial) await(ctx context.Context, name string, do func() error) (float64, control.Event, error) {
	last, err := t.LastEvent(ctx)
	if err != nil {
		return 0, control.Event{}, err
	}
	begun := time.Now()
	if err := do(); err != nil {
		return 0, control.Event{}, err
	}
	e, err := t.AwaitEvent(ctx, last, func(e control.Event) bool { return e.Event == name })
	return millis(e.Time.Sub(begun)), e, err
}
