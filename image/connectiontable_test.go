package image

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/lampause/lampause/test/formattest"
)

// mixDescriptions returns connections among other descriptions, and among some that no row can express.
func mixDescriptions(seed uint64, n int) (all []Description) {
	r := rand.New(rand.NewPCG(seed, 0))
	for i := range n {
		e := &TCPEnd{
			Local: fmt.Sprint("10.0.0.1:", i+1), Remote: fmt.Sprint("[::1]:", r.IntN(9000)+1), State: 1, EOF: r.IntN(2) == 0,
			SendSeq: r.Uint32(), RecvSeq: r.Uint32(), TSVal: r.Uint32(), Cookie: r.Uint64(),
		}
		d := Description{Kind: FDTCP, Flags: r.IntN(2), TCP: e}
		switch r.IntN(8) {
		case 0:
			d = Description{Kind: FDExternal, External: "stdin"}
		case 1:
			e.Settings = map[string]string{"device": "lo"}
		case 2:
			d.Link = "socket:[1]"
		}
		all = append(all, d)
	}
	return all
}

func TestConnectionTable(t *testing.T) {
	for seed := range uint64(40) {
		m := &Manifest{Version: Version, Descriptions: mixDescriptions(seed, int(seed))}
		if table, _ := tabulateConnections(m.Descriptions); seed > 20 && len(table.Templates) > 4 {
			t.Errorf("seed %d: %d templates for 4 kinds of connections", seed, len(table.Templates))
		}
		data, err := encodeManifest(m)
		formattest.Must(t, err)
		got, err := decodeManifest(data)
		formattest.Must(t, err)
		if want := mixDescriptions(seed, int(seed)); !reflect.DeepEqual(got.Descriptions, want) || !reflect.DeepEqual(m.Descriptions, want) {
			t.Errorf("seed %d: the descriptions have changed", seed)
		}
	}
}

func TestDamagedConnectionTable(t *testing.T) {
	for name, damage := range map[string]func(*connectionTable){
		"half a row":       func(t *connectionTable) { t.Rows = t.Rows[:3] },
		"half an address":  func(t *connectionTable) { t.Rows = t.Rows[:len(t.Rows)-1] },
		"no such template": func(t *connectionTable) { t.Templates = nil },
		"no such place":    func(t *connectionTable) { t.Rows[0] = 100 },
		"out of order":     func(t *connectionTable) { t.Rows = append(t.Rows, t.Rows...) },
		"a shared queue":   func(t *connectionTable) { t.Templates[0].End.Queue = []*TCPEnd{{}} },
	} {
		table, rest := tabulateConnections(mixDescriptions(1, 20))
		damage(table)
		if _, ok := table.insertInto(rest, 0); ok {
			t.Errorf("%s: accepted", name)
		}
	}
}
