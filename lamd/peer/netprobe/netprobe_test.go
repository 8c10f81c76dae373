package netprobe

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
)

func TestRun(t *testing.T) {
	errLost := errors.New("lost")
	block := func(to job.NodeID, q Request, r *Reply) {
		for _, p := range q.Ports {
			if p.Node == to {
				r.Blocked = append(r.Blocked, p)
			}
		}
	}
	for name, c := range map[string]struct {
		change    func(job.NodeID, Request, *Reply) error
		want      string
		uncertain bool
	}{
		"healthy":  {change: func(job.NodeID, Request, *Reply) error { return nil }},
		"firewall": {want: "n1 does not reach n3", change: func(_ job.NodeID, q Request, r *Reply) error { block("n3", q, r); return nil }},
		"a lost node is no firewall": {change: func(n job.NodeID, q Request, r *Reply) error {
			if block("n3", q, r); n == "n3" && q.Op == opClose {
				return errLost
			}
			return nil
		}},
		"no answers": {want: "only 0 of 3", uncertain: true, change: func(_ job.NodeID, q Request, _ *Reply) error {
			return map[string]error{opClose: errLost}[q.Op]
		}},
	} {
		nodes, hosts := []job.NodeID{"n1", "n2", "n3"}, map[job.NodeID]*Host{}
		for _, n := range nodes {
			hosts[n] = &Host{Addr: netip.MustParseAddr("127.0.0.1")}
		}
		got := Run(t.Context(), nodes, func(ctx context.Context, n job.NodeID, q Request) (Reply, error) {
			r, err := hosts[n].Do(ctx, Request{ID: q.ID, Op: q.Op, Ports: slices.Clone(q.Ports)})
			err = errors.Join(err, c.change(n, q, &r))
			return r, err
		})
		if (got == nil) != (c.want == "") || got != nil && (!strings.Contains(got.Reason, c.want) || got.Uncertain != c.uncertain) {
			t.Errorf("%s: %+v, want %q", name, got, c.want)
		}
		for n, h := range hosts {
			for range h.open.Range {
				t.Errorf("%s: %s still listens", name, n)
			}
		}
	}
}

// Each host tries a bounded number of others, and is tried by as many.
func TestChoosePeers(t *testing.T) {
	for _, n := range []int{1, 2, 9, 10, 1024} {
		pairs, tried := map[string]bool{}, make([]int, n)
		for i := range n {
			for _, k := range choosePeers(i, n) {
				if pair := fmt.Sprint(i, k); i != k && !pairs[pair] {
					pairs[pair] = true
					tried[k]++
				}
			}
		}
		if want := min(n-1, peersMost); slices.Min(tried) != want || slices.Max(tried) != want {
			t.Errorf("%d hosts are tried %d to %d times, want %d", n, slices.Min(tried), slices.Max(tried), want)
		}
	}
}
