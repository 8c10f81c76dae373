package stdio

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// Reader reads the output of the ranks. It belongs to one goroutine.
type Reader struct {
	out    *outputs
	at     *cursor
	follow bool
}

// Reader returns a reader for the query of a request to podapi.PathOutput. With rank, fd and from it
// reads one stream. Without them it reads all, from the positions in at=RANK.FD:OFFSET,... (other
// streams from the start). gen is Output.Gen of the last data that the reader has; what recoveries
// have taken back since then is sent again. With follow=0 it stops at the current end; with
// committed=1 it gets only what a committed epoch covers, and does not end before the pod does. With
// tail=BYTES it is an onlooker, which skips ahead when it falls further behind than that. With ack=1
// output stays in the backlog until Acknowledge is called.
//
// Expected errors: one that says what is wrong with the query.
func (s *Streams) Reader(q url.Values) (*Reader, error) {
	c, err := s.out.cursorOf(q)
	if err != nil {
		return nil, err
	}
	return &Reader{out: s.out, at: c, follow: q.Get("follow") != "0"}, nil
}

// Copy sends what the reader asked for, until ctx ends, send fails, or all streams have ended and
// over reports that the ranks have ended too.
//
// Expected errors: those of the file system, not those of send.
func (r *Reader) Copy(ctx context.Context, send func([]job.Output) error, over func() bool) error {
	defer r.out.follow(r.at)()
	for {
		frames, more, done, err := r.out.next(r.at)
		if err != nil {
			return err
		}
		if len(frames) > 0 {
			if send(frames) != nil {
				return nil // the client went away
			}
			continue
		}
		if !r.follow || done && over() {
			return nil
		}
		if !wait.For(ctx, more) {
			return nil
		}
	}
}

func (o *outputs) cursorOf(q url.Values) (*cursor, error) {
	c := &cursor{
		pos: map[streamKey]int64{}, eof: map[streamKey]bool{},
		covered: q.Get("committed") == "1", acks: q.Get("ack") == "1",
	}
	if v := q.Get("gen"); v != "" {
		g, err := strconv.ParseUint(v, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("gen=%q: not an incarnation", v)
		}
		c.gen = job.Incarnation(g)
	}
	if v := q.Get("tail"); v != "" {
		n, err := strconv.ParseInt(v, 10, 64)
		if err != nil || n <= 0 {
			return nil, fmt.Errorf("tail=%q: not a number of bytes", v)
		}
		c.tail = n
	}
	if q.Get("rank") != "" {
		k, off, err := parsePlace(q.Get("rank") + "." + q.Get("fd") + ":" + q.Get("from"))
		if err != nil {
			return nil, err
		}
		if !slices.Contains(o.keys(), k) {
			return nil, fmt.Errorf("rank %d has no output %d in this pod", k.rank, k.fd)
		}
		c.pos[k] = off
		return c, nil
	}
	for _, k := range o.keys() {
		c.pos[k] = 0
	}
	for place := range strings.SplitSeq(q.Get("at"), ",") {
		if place == "" {
			continue
		}
		k, off, err := parsePlace(place)
		if err != nil {
			return nil, err
		}
		if _, ok := c.pos[k]; ok {
			c.pos[k] = off
		}
	}
	return c, nil
}

// parsePlace parses RANK.FD:OFFSET.
func parsePlace(s string) (streamKey, int64, error) {
	key, off, _ := strings.Cut(s, ":")
	r, fd, _ := strings.Cut(key, ".")
	rank, err1 := strconv.Atoi(r)
	num, err2 := strconv.Atoi(fd)
	if off == "" {
		off = "0"
	}
	at, err3 := strconv.ParseInt(off, 10, 64)
	if err := errors.Join(err1, err2, err3); err != nil || at < 0 {
		return streamKey{}, 0, fmt.Errorf("place %q: not RANK.FD:OFFSET", s)
	}
	return streamKey{job.Rank(rank), num}, at, nil
}
