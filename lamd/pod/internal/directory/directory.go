// Package directory tells the ranks of a job with --fabric ofi how to open the site's libfabric, and where their peers are.
//
// A rank keeps one connection to its pod's directory while its provider is open. It carries lines:
//
//	rank                          directory
//	env NAME=VALUE ...                                    the rank's settings of libfabric
//	open PATH                                             of the MPI library
//	                              env NAME[=VALUE] ...    to set, or to remove
//	                              ready STAMP             another stamp needs the library loaded anew
//	                              off                     instead of both: the provider has failed its check
//	publish ID CONTACT                                    of an endpoint; the directory does not read CONTACT
//	find ID IP                    at ID CONTACT           as soon as the pod with that address has it
//	withdraw ID                                           the endpoint is closed for good
//
// Contacts belong to a generation. An endpoint that is published for the second time begins the next one: its peers have
// transfers under way that only closing their own providers can cancel. So the directory ends the connections of all ranks
// that have published, and tells the pods with which it has exchanged contacts. Each rank closes once for a generation,
// and one failure cannot go round for ever. After a checkpoint all ranks are closed already.
package directory

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"net/netip"
	"sync"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/fabriccheck"
)

// Config is what a Directory needs. The functions are called concurrently.
type Config struct {
	Self        job.PodIndex
	Node        job.NodeID
	Book        func() []job.PodAddress
	Incarnation func() job.Incarnation
	Site        func() fabriccheck.Site
	// Ask passes a question to Answer of another pod.
	Ask  func(ctx context.Context, pod job.PodAddress, question json.RawMessage) (json.RawMessage, error)
	Warn func(text string)
	Log  zerolog.Logger
}

// Directory is that of one pod. Safe for concurrent use.
type Directory struct {
	cfg    Config
	life   context.Context //nolint:containedctx // of its own goroutines, which requests start
	end    context.CancelFunc
	tasks  sync.WaitGroup
	build  string // differs in a rebuilt pod
	checks checks

	mu    sync.Mutex // guards below, and the ranks
	now   *generation
	turns int // ranks that have connected
}

// moment names a generation.
type moment struct {
	Incarnation job.Incarnation `json:"incarnation"`
	Count       uint64          `json:"count"`
}

// generation has all that ends with one.
type generation struct {
	moment
	ctx   context.Context //nolint:containedctx // its life
	end   context.CancelFunc
	seen  map[string]bool // ids that were published, and not withdrawn
	ranks map[*rank]bool  // that have published
	pods  map[netip.Addr]*contacts
}

// New returns the directory of a pod. Run has to follow.
func New(cfg Config) *Directory {
	d := &Directory{cfg: cfg, build: rand.Text()}
	d.life, d.end = context.WithCancel(context.Background())
	d.now = d.newGeneration(moment{})
	return d
}

// Run ends the directory's work when ctx ends.
func (d *Directory) Run(ctx context.Context) error {
	<-ctx.Done()
	d.mu.Lock()
	d.end()
	d.mu.Unlock()
	d.tasks.Wait()
	d.checks.closeEnd()
	return ctx.Err()
}

// startTask requires that mu is held.
func (d *Directory) startTask(task func()) {
	if d.life.Err() == nil {
		d.tasks.Go(task)
	}
}

func (d *Directory) newGeneration(m moment) *generation {
	g := &generation{moment: m, seen: map[string]bool{}, ranks: map[*rank]bool{}, pods: map[netip.Addr]*contacts{}}
	g.ctx, g.end = context.WithCancel(d.life)
	return g
}

// lock takes mu, and follows the job's incarnation.
func (d *Directory) lock() {
	d.mu.Lock()
	if incarnation := d.cfg.Incarnation(); incarnation != d.now.Incarnation {
		d.advance(moment{Incarnation: incarnation})
	}
}

// advance begins a generation. It requires that mu is held.
func (d *Directory) advance(to moment) {
	old := d.now
	d.now = d.newGeneration(to)
	old.end()
	for r := range old.ranks {
		r.disconnect()
	}
	for ip, c := range old.pods {
		if to.Incarnation == old.Incarnation && !c.own {
			d.follow(d.contactsOf(ip)) // the question tells that pod of the new generation
		}
	}
}

// findPod returns the pod with an address. The zero address stands for this pod.
func (d *Directory) findPod(ip netip.Addr) (job.PodAddress, bool) {
	for _, a := range d.cfg.Book() {
		if a.IP == ip || !ip.IsValid() && a.Pod == d.cfg.Self {
			return a, true
		}
	}
	return job.PodAddress{}, false
}
