package hosts

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/keep"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/lamd/peer/podconn"
	"github.com/lampause/lampause/membership"
	"github.com/lampause/lampause/scheduler"
)

// perCluster is how many consecutive ports a cluster has.
const perCluster = 4

// Ports is an inclusive range of ports.
type Ports struct{ First, Last int }

// ParsePorts reads "7950-8077".
//
// Expected errors: one that quotes input that is not a range, or has no room for a cluster.
func ParsePorts(text string) (p Ports, err error) {
	first, last, _ := strings.Cut(text, "-")
	if p.First, err = strconv.Atoi(first); err == nil {
		p.Last, err = strconv.Atoi(last)
	}
	if err != nil || p.First < 1 || p.Last > math.MaxUint16 || p.clusters() < 1 {
		return p, fmt.Errorf("%q: want the first and the last port, such as 7950-8077; a cluster takes %d", text, perCluster)
	}
	return p, nil
}

// String is for users.
func (p Ports) String() string { return fmt.Sprintf("%d to %d", p.First, p.Last) }

func (p Ports) clusters() int { return (p.Last - p.First + 1) / perCluster }

// usual returns the default ports in place of an empty range.
func (p Ports) usual() Ports {
	if p == (Ports{}) {
		return Ports{membership.DefaultPort, membership.DefaultPort + perCluster - 1}
	}
	return p
}

// crowdMax is how long clusters that are booted at the same time may compete for ports.
const crowdMax = 3 * time.Second

// firsts returns the first port of each cluster that fits into p, in random order: two boots that tried the same one
// would collide at each step.
func (p Ports) firsts() []int {
	all := rand.Perm(p.clusters())
	for i := range all {
		all[i] = p.First + all[i]*perCluster
	}
	return all
}

// overflowFirsts is firsts for when a range is used up. These ports are below those that the kernel gives to clients.
func overflowFirsts() []int { return Ports{10000, 32767}.firsts()[:64] }

// occupy has the hosts listen on the ports that the cluster is to have. If the cluster may choose, the
// ports are free on all hosts, and no other cluster that chooses takes them until this one ends.
//
// Expected errors: *apierror.Error that names a port in use, or says that too few are free.
func (b *boot) occupy(ctx context.Context, word string) error {
	from := b.o.Ports
	if from == (Ports{}) {
		return b.occupyDefault(ctx, word)
	}
	for begin := time.Now(); ; {
		firsts, last := from.firsts(), time.Since(begin) > crowdMax
		if last {
			firsts = overflowFirsts()
		}
		for _, first := range firsts {
			b.settlePorts(first)
			if busy, err := b.listen(ctx, word); !busy {
				return err
			}
		}
		b.ports = portList{}
		if _, err := b.listen(ctx, word); err != nil { // releases the ports that some hosts hold
			return err
		}
		if last {
			return apierror.New(apierror.Unavailable, "no %d ports in a row are free on all hosts; `ss -tulnp` lists those in use", perCluster).WithExit(job.ExitNoNodes)
		}
		wait.Sleep(ctx, rand.N(time.Second))
	}
}

// occupyDefault waits a moment for ports that are in use: `lam halt` returns when the ranks of other hosts have ended, and
// their daemons end after that.
func (b *boot) occupyDefault(ctx context.Context, word string) error {
	b.settlePorts(membership.DefaultPort)
	for begin := time.Now(); ; wait.Sleep(ctx, askEvery) {
		if busy, err := b.listen(ctx, word); !busy || time.Since(begin) > keep.StopGrace {
			return err
		}
	}
}

// listen has the hosts listen on b.ports, and on no others. busy reports that a host has
// one of them in use.
func (b *boot) listen(ctx context.Context, word string) (busy bool, err error) {
	var used atomic.Bool
	err = b.started(func(h *host) error {
		err := h.s.ask(ctx, doListen, listenOrder{h.addr, word, b.ports}, nil)
		if apierror.CodeOf(err) == apierror.Busy {
			used.Store(true)
		}
		return err
	})
	return used.Load(), err
}

// settlePorts gives the cluster ports from first on.
func (b *boot) settlePorts(first int) {
	port := func(usual int) int { return first + usual - membership.DefaultPort }
	b.ports = portList{
		TCP: []int{port(membership.DefaultPort), port(scheduler.Port), port(nodeapi.Port), port(podconn.Port)},
		UDP: []int{port(membership.DefaultPort)},
	}
	if b.o.Ports != (Ports{}) {
		b.ports.Kept = port(podconn.Port)
	}
}
