package directory

import (
	"bufio"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/lampause/lampause/mpi/fabriccheck"
)

// rank is the connection of a process. Directory.mu guards it.
type rank struct {
	disconnect context.CancelFunc
	turn       int
	env        []string
	ids        []string // that it has published

	unsent []byte
	wake   chan struct{} // holds a token while there is something to send
}

// send never waits: a rank reads only now and then.
func (r *rank) send(line string) {
	r.unsent = append(append(r.unsent, line...), '\n')
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Serve answers a rank until it disconnects or ctx ends, and closes the connection.
func (d *Directory) Serve(ctx context.Context, conn io.ReadWriteCloser) {
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	d.lock()
	d.turns++
	r := &rank{disconnect: cancel, turn: d.turns, wake: make(chan struct{}, 1)}
	d.mu.Unlock()
	var helpers sync.WaitGroup
	helpers.Go(func() { d.writeLines(ctx, r, conn) })
	lines := bufio.NewScanner(conn)
	for lines.Buffer(nil, 1<<20); lines.Scan(); {
		switch verb, rest, _ := strings.Cut(lines.Text(), " "); verb {
		case "env":
			r.env = append(r.env, rest)
		case "open":
			u := usage{Caller: rest, Env: r.env}
			helpers.Go(func() { d.sendSettings(ctx, r, u) })
		default:
			id, value, _ := strings.Cut(rest, " ")
			d.serveContact(ctx, r, verb, id, value)
		}
	}
	cancel()
	helpers.Wait()
	d.forgetRank(r)
}

func (d *Directory) writeLines(ctx context.Context, r *rank, to io.Writer) {
	for {
		select {
		case <-r.wake:
		case <-ctx.Done():
			return
		}
		d.mu.Lock()
		text := r.unsent
		r.unsent = nil
		d.mu.Unlock()
		if _, err := to.Write(text); err != nil {
			return // the rank has gone
		}
	}
}

func (d *Directory) sendSettings(ctx context.Context, r *rank, u usage) {
	v, err := d.findVerdict(ctx, u)
	settings := append(d.cfg.Site().Settings(), fabriccheck.LoadVariable+"="+v.Library, fabriccheck.CheckedVariable+"="+v.Provider)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil || v.Library == "" {
		r.send("off")
		return
	}
	stamp := sha256.Sum256(fmt.Append(nil, d.build, settings))
	for _, setting := range append(settings, "LAM_FABRIC_TURN="+strconv.Itoa(r.turn)) {
		r.send("env " + setting)
	}
	r.send(fmt.Sprintf("ready %x", stamp[:8]))
}

// serveContact carries out publish, find and withdraw.
func (d *Directory) serveContact(ctx context.Context, r *rank, verb, id, value string) {
	d.lock()
	defer d.mu.Unlock()
	if verb == "publish" && ctx.Err() == nil && d.now.seen[id] {
		d.advance(moment{d.now.Incarnation, d.now.Count + 1})
	}
	if ctx.Err() != nil { // its generation has ended
		return
	}
	c := d.contactsOf(netip.Addr{})
	switch verb {
	case "publish":
		d.now.seen[id], d.now.ranks[r], c.known[id] = true, true, value
		r.ids = append(r.ids, id)
		c.answerWaiting()
	case "withdraw":
		delete(d.now.seen, id)
		delete(c.known, id)
	case "find":
		ip, _ := netip.ParseAddr(value) // else the endpoint is looked for here
		c = d.contactsOf(ip)
		if contact, ok := c.known[id]; ok {
			r.send("at " + id + " " + contact)
			return
		}
		c.waiting[id] = append(c.waiting[id], r)
		d.follow(c)
	}
}

// forgetRank removes the contacts and the lookups of a rank that has disconnected.
func (d *Directory) forgetRank(r *rank) {
	d.lock()
	defer d.mu.Unlock()
	if !d.now.ranks[r] {
		return
	}
	delete(d.now.ranks, r)
	for _, id := range r.ids {
		delete(d.contactsOf(netip.Addr{}).known, id)
	}
	for _, c := range d.now.pods {
		for id, ranks := range c.waiting {
			if c.waiting[id] = slices.DeleteFunc(ranks, func(other *rank) bool { return other == r }); len(c.waiting[id]) == 0 {
				delete(c.waiting, id)
			}
		}
	}
}
