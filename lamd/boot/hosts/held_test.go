package hosts

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// TestTurn: one living node is the heir while the host of the script is dead, and none once it
// is there again.
func TestTurn(t *testing.T) {
	states := func(n1, n2, n3 string) []control.Node {
		return []control.Node{{Node: "n1", State: n1}, {Node: "n2", State: n2}, {Node: "n3", State: n3}}
	}
	ago := func(d time.Duration) time.Time { return time.Now().Add(-d) }
	for name, c := range map[string]struct {
		cut     time.Time
		leaving bool
		seen    [][]control.Node
		here    job.NodeID
		mine    bool
		over    bool
	}{
		"all is well":              {seen: [][]control.Node{states("alive", "alive", "alive")}, here: "n2"},
		"first of the living":      {seen: [][]control.Node{states("dead", "alive", "alive")}, here: "n2", mine: true},
		"another is":               {seen: [][]control.Node{states("dead", "alive", "alive")}, here: "n3"},
		"no answer":                {seen: [][]control.Node{nil}, here: "n2"},
		"back":                     {seen: [][]control.Node{states("dead", "alive", "alive"), states("alive", "dead", "alive")}, here: "n3"},
		"back, without a word":     {seen: [][]control.Node{states("dead", "alive", "alive"), states("alive", "alive", "alive")}, here: "n2", cut: ago(time.Hour)},
		"only the caller gone":     {seen: [][]control.Node{states("alive", "alive", "alive")}, here: "n2", cut: ago(time.Hour), over: true},
		"that may be a death":      {seen: [][]control.Node{states("suspect", "alive", "alive")}, here: "n2", cut: ago(0)},
		"told to leave":            {seen: [][]control.Node{states("alive", "alive", "alive")}, here: "n1", cut: ago(0), leaving: true, mine: true},
		"told, and the caller too": {seen: [][]control.Node{states("alive", "alive", "alive")}, here: "n1", leaving: true},
	} {
		a := &agent{heir: &Heir{Of: "n1"}, cut: c.cut, leaving: c.leaving}
		var mine, over bool
		for _, nodes := range c.seen {
			mine, over = a.turn(c.here, nodes)
		}
		if mine != c.mine || over != c.over {
			t.Errorf("%s: heir %v, over %v, want %v and %v", name, mine, over, c.mine, c.over)
		}
	}
}

func TestStalledBootEndsIfTheCallerIsLost(t *testing.T) {
	for _, c := range []struct {
		command []string
		ends    bool
	}{{nil, false}, {[]string{"false"}, false}, {[]string{"true"}, true}} {
		a := &agent{stalled: c.command}
		for look := 1; look <= stalledLooks; look++ {
			if over := a.succeed(t.Context()); over != (c.ends && look == stalledLooks) {
				t.Errorf("%v: at look %d the node ends: %v", c.command, look, over)
			}
		}
	}
}

// TestEndSparesNodesThatAnswer: a node that was wrongly suspected gets the time to remove its files, and the
// launcher of a silent one is killed.
func TestEndSparesNodesThatAnswer(t *testing.T) {
	var confirmed bytes.Buffer
	if code := AgentMain(t.Context(), nil, strings.NewReader(`{"do":"end"}`), &confirmed, ""); code != 0 {
		t.Fatalf("the agent ends with %d", code)
	}
	b := &boot{}
	for name, script := range map[string]string{"slow": `printf %s "$0"; exec sleep 3`, "silent": "exec sleep 20"} {
		s, err := call(t.Context(), name, []string{"sh", "-c", "read order; " + script, confirmed.String()})
		if err != nil {
			t.Fatal(err)
		}
		h := &host{s: s}
		h.entry.Host = name
		b.hosts = append(b.hosts, h)
	}
	b.hold().End([]control.Node{{Node: "slow", State: "suspect"}, {Node: "silent", State: "dead"}})
	for _, h := range b.hosts {
		if state := h.s.cmd.ProcessState; state.Success() != (h.entry.Host == "slow") {
			t.Errorf("the launcher of the %s node: %v", h.entry.Host, state)
		}
	}
}
