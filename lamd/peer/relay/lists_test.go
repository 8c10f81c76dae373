package relay

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/lamd/peer/treeload"
)

// specOf returns the spec of a job with pods on the hosts of some numbers.
func specOf(hosts []int, names string, ranks int, cyclic bool) (s podapi.PodSpec) {
	for i, n := range hosts {
		name := fmt.Sprintf(names, n)
		p := job.PodPlacement{Pod: job.PodIndex(i), Node: job.NodeID(name), Room: ranks}
		for r := range ranks {
			p.Ranks = append(p.Ranks, job.Rank(map[bool]int{false: i*ranks + r, true: r*len(hosts) + i}[cyclic]))
		}
		s.Layout, s.Spec.Hostnames = append(s.Layout, p), append(s.Spec.Hostnames, name)
		s.Spec.Hosts = append(s.Spec.Hosts, job.HostSlots{Node: p.Node, Slots: ranks})
		s.Book = append(s.Book, job.PodAddress{
			Pod: p.Pod, IP: netip.AddrFrom4([4]byte{10, 77, byte(i / 250), byte(i%250 + 1)}), Hostname: name,
			MAC: fmt.Sprintf("02:00:00:00:%02x:%02x", (i+250)>>8, byte(i+250)), Host: netip.AddrFrom4([4]byte{192, 0, byte(n >> 8), byte(n)}),
		})
	}
	return s
}

// asksFor returns the requests that start the pods of a job, and those that restore them.
func asksFor(s podapi.PodSpec) (starts, restores []nodeapi.Ask) {
	starts, restores = freezes(len(s.Layout), time.Second), freezes(len(s.Layout), time.Second)
	q := podapi.PhaseRequest{Op: podapi.OpRestore, Book: s.Book}
	for _, p := range s.Layout {
		q.Lost = append(q.Lost, p.Pod)
	}
	for i, p := range s.Layout {
		s.Placement, s.Node = p, p.Node
		starts[i].Body, restores[i].Body = s, q
	}
	return starts, restores
}

// TestListsOfPodsArriveWhole, however irregular they are, and also if one pod gets others.
func TestListsOfPodsArriveWhole(t *testing.T) {
	var packer treeload.Packer
	rapid.Check(t, func(t *rapid.T) {
		hosts := rapid.SliceOfN(rapid.IntRange(7, 11), 1, 8).Draw(t, "hosts")
		names := rapid.SampledFrom([]string{"n%d", "r1n%03d.site", "%d", "same%[2]s", "n9999999999999999999%d"}).Draw(t, "names")
		s := specOf(hosts, names, rapid.IntRange(0, 3).Draw(t, "ranks"), rapid.Bool().Draw(t, "cyclic"))
		odd := rapid.IntRange(0, len(hosts)-1).Draw(t, "odd")
		if rapid.Bool().Draw(t, "has no node") {
			s.Book[odd].Host, s.Book[odd].MAC, s.Layout[odd].Node = netip.Addr{}, "", ""
		}
		starts, restores := asksFor(s)
		restores[odd].Body = podapi.PhaseRequest{Op: podapi.OpRestore, Book: slices.Clone(s.Book[1:])}
		for _, asks := range [][]nodeapi.Ask{starts, restores, starts[odd:][:1], restores[:1]} {
			payload, err := packer.Pack(asks)
			if err != nil {
				t.Fatal(err)
			}
			for _, a := range asks {
				parts, err := treeload.Unpack(payload, a.Node)
				if err != nil {
					t.Fatal(err)
				}
				if got, want := canonical(t, parts[0].Body), canonical(t, a.Body); got != want {
					t.Fatalf("%s gets %s, want %s", a.Node, got, want)
				}
			}
		}
	})
}

func canonical(t *rapid.T, body any) string {
	var fields map[string]any
	text, err := json.Marshal(body)
	if err == nil {
		err = json.Unmarshal(text, &fields)
	}
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(fields)
}

// TestListsOfPodsGrowWithTheirGaps, and hardly with the pods.
func TestListsOfPodsGrowWithTheirGaps(t *testing.T) {
	for _, cyclic := range []bool{false, true} {
		var hosts []int
		for i := range 1000 {
			hosts = append(hosts, i+i/100*7)
		}
		starts, restores := asksFor(specOf(hosts, "n%04d", 128, cyclic))
		for _, asks := range [][]nodeapi.Ask{starts, restores} {
			if common, _, err := treeload.Weigh(asks); err != nil || common > 5000 {
				t.Errorf("%T of 1000 pods: %d bytes go to every node: %v", asks[0].Body, common, err)
			}
		}
	}
}
