package scheduler

import (
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// line is the way to one follower. It counts what goes through its pipeline.
type line struct {
	transport
	broken error
	pipe   counter
}

type counter struct {
	raft.AppendPipeline
	sent int
}

func (l *line) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	resp.Term = args.Term
	return l.broken
}

func (l *line) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return &l.pipe, nil
}

func (c *counter) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	c.sent++
	return nil, nil //nolint:nilnil // nobody waits for it
}

// TestRepetitions plays stories: "h" is a heartbeat, "x" one that fails, "c" a commit; "+" is a request
// without entries that has to be sent, "-" one that is left out, "E" one with an entry.
func TestRepetitions(t *testing.T) {
	for name, story := range map[string]string{
		"quiet":                "h+" + strings.Repeat("h-", repeatsLeftOut) + "h+h-",
		"news":                 "h+hEh+h-ch+h-",
		"no answer":            "h+h-++h-",
		"a follower restarted": "h+h-xh+h-",
	} {
		l := &line{}
		w := newWitness(l, nil)
		pipe, err := w.AppendEntriesPipeline("n2", "")
		if err != nil {
			t.Fatal(err)
		}
		at := raft.AppendEntriesRequest{Term: 1}
		for i, step := range story {
			q, before := at, l.pipe.sent
			switch l.broken = nil; step {
			case 'x':
				l.broken = errors.New("reset")
				fallthrough
			case 'h':
				_ = w.AppendEntries("n2", "", &q, &raft.AppendEntriesResponse{}) // it returns l.broken
				continue
			case 'c':
				at.LeaderCommitIndex++
				continue
			case 'E':
				q.Entries = []*raft.Log{{}}
				at.PrevLogEntry++
			}
			if _, err := pipe.AppendEntries(&q, nil); err != nil || (l.pipe.sent == before) != (step == '-') {
				t.Errorf("%s: step %d of %s: %v", name, i, story, err)
			}
		}
	}
}
