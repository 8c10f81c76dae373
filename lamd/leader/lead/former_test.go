package lead

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/scheduler"
)

// TestFormerAge: most voters have to say it, each for the term that is asked about, and the
// newest word counts.
func TestFormerAge(t *testing.T) {
	nodes := lamdtest.Nodes{"n5": nil}
	s := &replica{voters: []scheduler.Peer{{ID: "n5"}}}
	for id, age := range map[job.NodeID]time.Duration{"n1": 3, "n2": 2, "n3": 9} {
		mux, asked := http.NewServeMux(), false
		New(Config{Scheduler: &replica{former: func(term uint64) (time.Duration, error) {
			if !asked || term != 7 { // it learns of the term a little later
				asked = true
				return 0, scheduler.ErrEarlier
			}
			return age, nil
		}}}).Routes(mux)
		nodes[id] = mux
		s.voters = append(s.voters, scheduler.Peer{ID: id})
	}
	l := New(Config{Scheduler: s, Peers: lamdtest.Peers(t, nodes)})
	if age, ok := l.formerAge(lamdtest.Context(t), 7); !ok || age != 2 {
		t.Errorf("%v, %v", age, ok)
	}
	s.voters = append(s.voters, scheduler.Peer{ID: "n6"}, scheduler.Peer{ID: "n7"})
	ctx, cancel := context.WithTimeout(lamdtest.Context(t), 300*time.Millisecond)
	defer cancel()
	if age, ok := l.formerAge(ctx, 7); ok {
		t.Errorf("half of the voters say %v", age)
	}
}
