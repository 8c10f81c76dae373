package scheduler

import (
	"testing"

	"github.com/lampause/lampause/job"
)

// Without the drained voter, the two others would both be needed, and one is dead.
func TestDrainedVoterStaysWhileAnotherIsDead(t *testing.T) {
	s := &State{Nodes: map[job.NodeID]Node{}}
	var voters []Peer
	for _, n := range []Node{{ID: "a", State: Alive, Drained: true}, {ID: "b", State: Dead}, {ID: "c", State: Alive}} {
		s.Nodes[n.ID] = n
		voters = append(voters, Peer{ID: n.ID, Addr: NodeAddress(n)})
	}
	if c := NextChange(s, voters, nil); c != nil {
		t.Errorf("%+v", c)
	}
}
