// Package netprobe finds out whether a job can use the hosts' own network, in which its programs choose the TCP ports.
//
// Run sends each host three requests: to listen on some ports, to try those of a few other hosts, and to close its own.
// They travel through the daemons or, before there are any, through the agents of a boot.
package netprobe

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Obstacle is a reason against the hosts' network.
type Obstacle struct {
	Reason string `json:"reason"`
	Remedy string `json:"remedy"`

	Uncertain bool `json:"-"` // the probe itself has failed
}

// Ask sends a request to the Host of a node.
type Ask func(context.Context, job.NodeID, Request) (Reply, error)

const (
	peersMost = 8               // how many other hosts each one tries
	replyMax  = 3 * time.Second // for a request that does not wait for other hosts
)

// member is a host that has answered all requests so far.
type member struct {
	node job.NodeID
	Reply
}

// Run returns an obstacle on the nodes, or nil. It leaves out a minority that does not answer: the
// cluster deals with lost nodes.
func Run(ctx context.Context, nodes []job.NodeID, ask Ask) *Obstacle {
	id, all := rand.Text(), make([]member, len(nodes))
	for i, n := range nodes {
		all[i].node = n
	}
	all = askAll(ctx, all, replyMax, func(ctx context.Context, i int) (err error) {
		all[i].Reply, err = ask(ctx, all[i].node, Request{ID: id, Op: opListen})
		return err
	})
	all = askAll(ctx, all, replyMax+connectMax, func(ctx context.Context, i int) error {
		q := Request{ID: id, Op: opTry}
		for _, k := range choosePeers(i, len(all)) {
			for _, port := range all[k].Ports {
				port.Node = all[k].node
				q.Ports = append(q.Ports, port)
			}
		}
		reply, err := ask(ctx, all[i].node, q)
		all[i].Blocked = reply.Blocked
		return err
	})
	all = askAll(ctx, all, replyMax, func(ctx context.Context, i int) error {
		_, err := ask(ctx, all[i].node, Request{ID: id, Op: opClose})
		return err
	})
	if 2*len(all) <= len(nodes) {
		return &Obstacle{Reason: fmt.Sprintf("only %d of %d nodes answered the test of the network", len(all), len(nodes)), Remedy: "check their load", Uncertain: true}
	}
	return findObstacle(all)
}

// askAll calls ask for all members at once, and returns those for which it succeeds.
func askAll(ctx context.Context, all []member, limit time.Duration, ask func(context.Context, int) error) (answered []member) {
	ctx, cancel := wait.WithTimeout(ctx, limit)
	defer cancel()
	errs := make([]error, len(all))
	nodeapi.AtMost(-1, len(all), func(i int) { errs[i] = ask(ctx, i) })
	for i, m := range all {
		if errs[i] == nil {
			answered = append(answered, m)
		}
	}
	return answered
}

// choosePeers returns the hosts that host i of n tries. They are spread evenly, so that they include other racks.
func choosePeers(i, n int) (peers []int) {
	count := min(n-1, peersMost)
	for k := range count {
		peers = append(peers, (i+1+k*(n-1)/count)%n)
	}
	return peers
}

func findObstacle(all []member) *Obstacle {
	for _, m := range all {
		if o := m.Lacks; o != nil {
			return &Obstacle{Reason: fmt.Sprintf("on %s, %s", m.node, o.Reason), Remedy: o.Remedy}
		}
		for _, p := range m.Blocked {
			if slices.ContainsFunc(all, func(o member) bool { return o.node == p.Node }) { // else it was lost meanwhile
				return &Obstacle{
					Reason: fmt.Sprintf("%s does not reach %s at TCP port %d (%s)", m.node, p.Node, p.Addr.Port(), p.Why),
					Remedy: "have the firewall pass all TCP ports above 1023 between the nodes",
				}
			}
		}
	}
	return nil
}
