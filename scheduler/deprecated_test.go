package scheduler

import (
	"fmt"
	"testing"

	"github.com/lampause/lampause/job"
)

func TestDeprecatedRefusals(t *testing.T) {
	p := newPlay(t)
	p.run(func(*job.Spec) {})
	p.do(dead(ref(3, 1)))
	large := testSpec(args{"n": "99"})
	_, noRoom := Place(p.st, &large)
	for want, err := range map[RefusalCode]*Refusal{
		BadCommand: p.try(Command{}),
		NoSuch:     p.try(begin(7, 1, 1)),
		StaleBoot:  p.try(Command{Join: &Join{Node: "n3", Boot: 1}}),
		NoRoom:     noRoom,
		Stale:      p.try(begin(1, 9, 1)),
		Busy:       p.try(Command{Leave: &Leave{Node: "n1"}}),
	} {
		if r := AsRefusal(fmt.Errorf("apply: %w", err)); r == nil || r.Code != want {
			t.Errorf("AsRefusal = %#v, want code %q", r, want)
		}
	}
	for _, err := range []error{nil, ErrUnknownOutcome, &ErrNotLeader{}} {
		if r := AsRefusal(err); r != nil {
			t.Errorf("AsRefusal(%v) = %#v, want nil", err, r)
		}
	}
}

func TestDeprecatedBookAndPodsOn(t *testing.T) {
	p := newPlay(t)
	j := p.run(func(*job.Spec) {})
	pod := j.Pods[0]
	want := job.PodAddress{Pod: pod.Index, IP: pod.IP, MAC: pod.MAC, Hostname: pod.Hostname}
	if got := j.Book(); len(got) != len(j.Pods) || got[0] != want {
		t.Errorf("Book() = %v, want %d lines from %v on", got, len(j.Pods), want)
	}
	if got := p.st.PodsOn(pod.Node, pod.Boot); len(got) != 1 || got[j.ID].IP != pod.IP {
		t.Errorf("PodsOn = %v, want %v", got, pod)
	}
	if got := p.st.PodsOn(pod.Node, pod.Boot+1); len(got) != 0 {
		t.Errorf("pods on another boot: %v", got)
	}
	p.do(Command{End: &End{Job: j.ID}})
	if got := p.st.PodsOn(pod.Node, pod.Boot); len(got) != 0 {
		t.Errorf("pods of an ended job: %v", got)
	}
}
