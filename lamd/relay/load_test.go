package relay

import (
	"encoding/json"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// counted is a body that counts how often it is encoded.
type counted struct {
	text  string
	times *int
}

func (c counted) MarshalJSON() ([]byte, error) {
	*c.times++
	return json.Marshal(map[string]string{"text": c.text})
}

// TestEqualBodiesAreEncodedOnce, and every node still gets its own.
func TestEqualBodiesAreEncodedOnce(t *testing.T) {
	times, asks := 0, freezes(40, time.Second)
	for i := range asks {
		asks[i].Body = counted{strconv.Itoa(i / 20), &times}
	}
	payload, err := pack(asks)
	if err != nil || times != 2 {
		t.Fatalf("two bodies were encoded %d times: %v", times, err)
	}
	for i, a := range asks {
		got, err := unpack(payload, a.Node)
		want := []part{{Ref: a.Ref, Pod: a.Pod, Kind: a.Kind, Body: fmt.Appendf(nil, `{"text":"%d"}`, i/20)}}
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%s: %v %s", a.Node, err, diff)
		}
	}
}
