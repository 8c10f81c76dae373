package directory

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/fabriccheck"
)

// The pause between two questions to a pod doubles within these bounds.
const (
	firstPause = 2 * time.Millisecond
	lastPause  = 200 * time.Millisecond
	askLimit   = 10 * time.Second
)

// contacts are those of one pod's endpoints, in one generation. A contact never changes within it.
type contacts struct {
	ip      netip.Addr
	own     bool               // they are this pod's
	known   map[string]string  // by id
	waiting map[string][]*rank // by id
	asking  bool               // a goroutine fetches them
}

// question is what one directory asks another. With neither Prove nor Step it asks for the contacts.
type question struct {
	moment
	From  netip.Addr         `json:"from"`
	Prove *usage             `json:"prove,omitempty"`
	Step  *fabriccheck.Order `json:"step,omitempty"`
}

type answer struct {
	moment
	Contacts map[string]string  `json:"contacts,omitempty"`
	Verdict  verdict            `json:"verdict,omitzero"`
	Step     fabriccheck.Answer `json:"step,omitzero"`
	Node     job.NodeID         `json:"node,omitempty"` // with Step
}

// contactsOf requires that mu is held. The zero address stands for this pod.
func (d *Directory) contactsOf(ip netip.Addr) *contacts {
	if c := d.now.pods[ip]; c != nil {
		return c
	}
	pod, _ := d.findPod(ip) // an endpoint that is elsewhere is never found
	if ip.IsValid() && pod.IP == ip && pod.Pod == d.cfg.Self {
		d.now.pods[ip] = d.contactsOf(netip.Addr{})
	} else {
		d.now.pods[ip] = &contacts{ip: ip, own: !ip.IsValid(), known: map[string]string{}, waiting: map[string][]*rank{}}
	}
	return d.now.pods[ip]
}

// answerWaiting tells ranks the contacts that they wait for, as far as those are known.
func (c *contacts) answerWaiting() {
	for id, ranks := range c.waiting {
		if contact, ok := c.known[id]; ok {
			for _, r := range ranks {
				r.send("at " + id + " " + contact)
			}
			delete(c.waiting, id)
		}
	}
}

// follow fetches a pod's contacts for as long as that is needed. It requires that mu is held.
func (d *Directory) follow(c *contacts) {
	if c.asking || c.own {
		return
	}
	c.asking = true
	g := d.now
	d.startTask(func() {
		for pause := firstPause; d.fetchContacts(g, c) && wait.Sleep(g.ctx, pause); {
			pause = min(pause+pause/2, lastPause)
		}
	})
}

// fetchContacts reports whether it has to be repeated.
func (d *Directory) fetchContacts(g *generation, c *contacts) bool {
	ctx, cancel := context.WithTimeout(d.life, askLimit)
	defer cancel()
	pod, _ := d.findPod(c.ip)
	a, err := d.ask(ctx, pod, question{moment: g.moment})
	d.lock()
	defer d.mu.Unlock()
	if err != nil || a.Incarnation != g.Incarnation {
		d.cfg.Log.Debug().Err(err).Stringer("peer", c.ip).Msg("directory does not answer for this incarnation")
		return true
	}
	if d.catchUp(a.moment); d.now != g {
		return false
	}
	c.known = a.Contacts
	c.answerWaiting()
	c.asking = len(c.waiting) > 0
	return c.asking
}

// catchUp follows another pod to a later generation. It requires that mu is held.
func (d *Directory) catchUp(other moment) {
	if other.Incarnation == d.now.Incarnation && other.Count > d.now.Count {
		d.advance(other)
	}
}

func (d *Directory) ask(ctx context.Context, pod job.PodAddress, q question) (a answer, err error) {
	self, _ := d.findPod(netip.Addr{}) // a pod is in its own book
	q.From = self.IP
	text, err := json.Marshal(q)
	if err == nil {
		text, err = d.cfg.Ask(ctx, pod, text)
	}
	if err == nil {
		err = json.Unmarshal(text, &a)
	}
	return a, err
}

// Answer serves the directory of another pod.
//
// Expected errors: one for a question that cannot be read; ctx's.
func (d *Directory) Answer(ctx context.Context, text json.RawMessage) (any, error) {
	var q question
	if err := json.Unmarshal(text, &q); err != nil {
		return nil, fmt.Errorf("question to the directory: %w", err)
	}
	switch {
	case q.Prove != nil:
		v, err := d.findVerdict(ctx, *q.Prove)
		return answer{Verdict: v}, err
	case q.Step != nil:
		return answer{Step: d.checks.runStep(d.life, d.cfg.Site(), *q.Step), Node: d.cfg.Node}, nil
	}
	d.lock()
	defer d.mu.Unlock()
	if d.catchUp(q.moment); q.moment != d.now.moment {
		return answer{moment: d.now.moment}, nil
	}
	d.contactsOf(q.From) // which is then told of the next generation
	return answer{moment: d.now.moment, Contacts: maps.Clone(d.contactsOf(netip.Addr{}).known)}, nil
}
