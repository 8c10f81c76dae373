package control_test

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

func TestLineDecoder(t *testing.T) {
	frames := []job.Output{{FD: 1, EOF: true}, {FD: 2, Data: []byte(`"data":"`), Gen: 3}, {Rank: 4, Data: make([]byte, 200_000), Offset: 7}}
	var text bytes.Buffer
	for _, f := range frames {
		if err := json.NewEncoder(&text).Encode(f); err != nil {
			t.Fatal(err)
		}
		text.WriteString("\n") // a heartbeat
	}
	text.WriteString(`{"fd":1,"data":"AAAA"`)
	dec := control.NewLineDecoder(&text)
	for i, want := range frames {
		var got job.Output
		if err := dec.Decode(&got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("frame %d differs: %v", i, err)
		}
	}
	if dec.Decode(&job.Output{}) == nil {
		t.Error("a line that was cut off is accepted")
	}
}
