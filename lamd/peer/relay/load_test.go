package relay

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/rs/zerolog"

	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/treeload"
	"github.com/lampause/lampause/membership/tree"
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
	payload, err := new(treeload.Packer).Pack(asks)
	if err != nil || times != 2 {
		t.Fatalf("two bodies were encoded %d times: %v", times, err)
	}
	for i, a := range asks {
		got, err := treeload.Unpack(payload, a.Node)
		want := []treeload.Part{{Ref: a.Ref, Pod: a.Pod, Kind: a.Kind, Body: fmt.Appendf(nil, `{"text":"%d"}`, i/20)}}
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%s: %v %s", a.Node, err, diff)
		}
	}
}

// TestCommonFieldsAreEncodedOnce, although each body has others of its own.
func TestCommonFieldsAreEncodedOnce(t *testing.T) {
	type body struct {
		Own  int      `json:"own"`
		Book *counted `json:"book,omitempty"`
	}
	times, asks := 0, freezes(40, time.Second)
	book := &counted{strings.Repeat("x", 100), &times}
	for i := range asks {
		asks[i].Body = body{i, book}
	}
	payload, err := new(treeload.Packer).Pack(asks)
	if err != nil || times != 1 {
		t.Fatalf("encoded %d times: %v", times, err)
	}
	for i, a := range asks {
		got, err := treeload.Unpack(payload, a.Node)
		if want := fmt.Sprintf(`{"book":{"text":%q},"own":%d}`, book.text, i); err != nil || string(got[0].Body) != want {
			t.Errorf("%s: %s, %v", a.Node, got[0].Body, err)
		}
	}
}

// TestBytesOfABarrier: a node's share of them does not grow with a tree of the same depth.
func TestBytesOfABarrier(t *testing.T) {
	each := func(n int) float64 {
		f, asks := newForest(n, tree.Arity, zerolog.Nop()), freezes(n, lamdtest.Patience)
		for node, failure := range outcomes(t, asks, f.all[nodeName(0)].Call(t.Context(), asks)) {
			if failure != nil {
				t.Fatal(node, failure)
			}
		}
		return float64(f.bytes) / float64(n)
	}
	if few, many := each(32), each(256); many > 1.2*few {
		t.Errorf("%.0f bytes for each of 32 nodes, %.0f for each of 256", few, many)
	}
}
