package record

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

func TestRecords(t *testing.T) {
	path := t.TempDir() + "/" + "exits.json"
	b := NewExits(path)
	if err := errors.Join(b.Add(job.Exit{Rank: 1, Code: 3}), b.Add(job.Exit{Rank: 0, Signal: 9})); err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(path)
	var one bytes.Buffer
	err = errors.Join(err, json.Compact(&one, raw))
	if want := `[{"rank":0,"code":0,"signal":9},{"rank":1,"code":3,"signal":0}]`; err != nil || one.String() != want {
		t.Errorf("%s %v", raw, err)
	}
	if err := b.Reset(nil); err != nil || len(b.All()) != 0 {
		t.Error(err)
	}
}

func TestEventsFollow(t *testing.T) {
	l := NewEvents(1)
	l.Add(podapi.Event{Kind: Started})
	go func() { l.SetIncarnation(2); l.Add(podapi.Event{Kind: Exit}) }()
	var kinds []string
	for seq := uint64(1); seq < 3; {
		got, err := l.From(t.Context(), seq)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range got {
			kinds = append(kinds, fmt.Sprint(e.Seq, e.Kind, e.Incarnation))
			seq = e.Seq + 1
		}
	}
	if got := strings.Join(kinds, " "); got != "1started1 2exit2" {
		t.Error(got)
	}
}
