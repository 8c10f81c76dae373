package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/socket"
)

// Pair completes the connections with what their other ends had received, once.
func (s *Snapshot) Pair(peers []socket.Mark) error {
	if s.Record == nil || s.paired {
		return nil
	}
	if err := s.Record.Trim(peers); err != nil {
		return fmt.Errorf("%w", refusalOf(err))
	}
	s.describeStreams()
	s.paired = true
	return nil
}

// refusalOf turns a refusal of the streams into ours.
func refusalOf(err error) error {
	var s *socket.Refusal
	if !errors.As(err, &s) {
		return err
	}
	r := &tree.Refusal{Retry: s.Retry()}
	for _, o := range s.Obstacles {
		r.Obstacles = append(r.Obstacles, o.String())
	}
	return r
}

// describeStreams fills the TCP ends in, once they are trimmed.
func (s *Snapshot) describeStreams() {
	byCookie := map[uint64]socket.End{}
	for _, e := range s.Record.Ends {
		byCookie[e.TCP.Cookie] = e
	}
	for i := range s.Shared.Descriptions {
		d := &s.Shared.Descriptions[i]
		if d.TCP == nil {
			continue
		}
		if e, ok := byCookie[d.TCP.Cookie]; ok {
			*d = e.Description()
		}
	}
}

// adoptStreams gives the descriptions the identities that the connections have
// now: rec's ends come in the order of the descriptions.
func (s *Snapshot) adoptStreams() {
	if s.Record == nil {
		return
	}
	k := 0
	for i := range s.Shared.Descriptions {
		if s.Shared.Descriptions[i].TCP == nil || k >= len(s.Record.Ends) {
			continue
		}
		s.Shared.Descriptions[i].TCP = s.Record.Ends[k].TCP
		k++
	}
}

// Follow records the state of the connections after a rollback. The argument has the same ends as
// s.record, in the same order, with their new identities.
func (s *Snapshot) Follow(now *socket.Record) {
	ends := make(map[uint64]*image.TCPEnd, len(now.Ends))
	for i, e := range s.Record.Ends {
		ends[e.TCP.Cookie] = now.Ends[i].TCP
	}
	for i := range s.Shared.Descriptions {
		if t := s.Shared.Descriptions[i].TCP; t != nil && ends[t.Cookie] != nil {
			s.Shared.Descriptions[i].TCP = ends[t.Cookie]
		}
	}
	s.Record = now
}

// ResetSockets returns a warning for each named unix socket whose connections a return to the epoch resets.
func (s *Snapshot) ResetSockets() []string {
	var notes []string
	for i := range s.Shared.Descriptions {
		u := s.Shared.Descriptions[i].Unix
		if u == nil || !u.Reset {
			continue
		}
		name := strings.ReplaceAll(cmp.Or(string(u.Remote), string(u.Name)), "\x00", "@")
		if name != "" && !strings.HasPrefix(name, "@lampause.") { // our library asks its supervisor again
			notes = append(notes, socket.ResetWarning(strconv.Quote(name)))
		}
	}
	slices.Sort(notes)
	return slices.Compact(notes)
}
