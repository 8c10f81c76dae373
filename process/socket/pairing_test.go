package socket

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/lampause/lampause/job"
)

// pairAmongPods does what leader and supervisors do. It counts the marks that pods send each other, -1 if none is asked.
func pairAmongPods(all pods) (peers pods, sent int, err error) {
	pairings := map[job.PodIndex]*Pairing{}
	var sum uint64
	for pod, marks := range all {
		p, err := NewPairing(marks)
		if err != nil {
			return nil, 0, err
		}
		pairings[pod], sum = p, sum+p.Sum(p.Routes()...)
	}
	peers = pods{}
	for pod, p := range pairings {
		routes := p.Routes()
		if sum == 0 {
			routes, sent = nil, -1
		}
	routes:
		for _, route := range routes {
			var theirs []Mark
			for _, other := range pairings {
				marks, cancels := other.Compare(route, p.Sum(route))
				if theirs = append(theirs, marks...); cancels {
					continue routes
				}
			}
			sent += len(theirs)
			if err := p.Accept(route, theirs); err != nil {
				return nil, sent, err
			}
		}
		peers[pod] = p.Peers()
	}
	return peers, sent, nil
}

// quietMarks returns three pods with two connections between any two of them, and within each.
func quietMarks(like Mark) pods {
	all := pods{}
	for a := range job.PodIndex(3) {
		for b := range job.PodIndex(3) {
			like.Flow = Flow{fmt.Sprintf("10.0.0.%d:%d", a+1, 40000+b), fmt.Sprintf("10.0.0.%d:1024", b+1)}
			like.State, like.WriteSeq, like.RcvNxt = stateEstablished, 100, 7
			all[a] = append(all[a], like)
			all[b] = append(all[b], like.mirror())
		}
	}
	return all
}

func TestMarksTravelOnlyWhereSumsDiffer(t *testing.T) {
	all := quietMarks(Mark{RecvLen: 5})
	if _, sent, err := pairAmongPods(all); err != nil || sent != -1 {
		t.Errorf("all bytes have arrived: %d marks sent, %v", sent, err)
	}
	all[0][2].WriteSeq++ // towards pod 1
	if _, sent, err := pairAmongPods(all); err != nil || sent != 4 {
		t.Errorf("a byte in flight: %d marks sent, want those of two connections; %v", sent, err)
	}
}

// Pods refuse what Pair refuses, and Trim and Settle find the same in their marks.
func TestPodsDecideAsPairDoes(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	changes := []func(*Mark){
		func(m *Mark) { m.WriteSeq++ },
		func(m *Mark) { m.WriteSeq, m.RcvNxt = m.RcvNxt, m.WriteSeq },
		func(m *Mark) { m.RecvLen = 1 << (14 + rnd.IntN(10)) },
		func(m *Mark) { m.State = uint8(1 + rnd.IntN(stateClosing)) },
		func(m *Mark) { m.State, m.Remote = stateCloseWait, "10.0.0.2:9" },
	}
	for range 3000 {
		all := quietMarks(Mark{})
		for range rnd.IntN(3) {
			pod := job.PodIndex(rnd.IntN(3))
			i := rnd.IntN(len(all[pod]))
			if rnd.IntN(5) == 0 {
				all[pod] = append(all[pod], all[pod][i])
			}
			changes[rnd.IntN(len(changes))](&all[pod][i])
		}
		want, refusal := Pair(all)
		got, _, err := pairAmongPods(all)
		if (err == nil) != (refusal == nil) {
			t.Fatalf("pods: %v; Pair: %v; marks %+v", err, refusal, all)
		}
		for pod := range want {
			gotPeers, wantPeers := byOurFlow(got[pod]), byOurFlow(want[pod])
			for _, m := range all[pod] {
				g, w := gotPeers[m.Flow], wantPeers[m.Flow]
				settled := overflows(m, w) || overflows(w, m)
				if g.Flow != w.Flow || g.RcvNxt != w.RcvNxt || g.WriteSeq != w.WriteSeq || settled && g != w {
					t.Fatalf("the peer of %+v is %+v, want %+v", m, g, w)
				}
			}
		}
	}
}
