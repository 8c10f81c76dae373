package image

import (
	"encoding/json"
	"errors"
	"reflect"
	"testing"

	"github.com/lampause/lampause/test/formattest"
)

// crowded returns the manifest of n ranks with the same library, each at its own address, and a connection each.
func crowded(n int) *Manifest {
	m := &Manifest{Version: Version}
	for i := range n {
		p := Process{PID: i + 1, Threads: []Thread{{TID: i + 1}}}
		for k := range uint64(100) {
			start := uint64(i)<<30 + k<<16
			file := &MappedFile{Path: "/lib/lib\xffm.so", Ino: 7, BuildID: "f06625a4e220c9574703f4e06ea0447833db8c7e"}
			p.Maps = append(p.Maps, Mapping{Start: start, End: start + pageSize, Offset: k * pageSize, Kind: MapPrivate, File: file, Advice: []string{"ac"}})
		}
		p.Maps[i].File.Written = int64(i) // similar, and not the same
		end := &TCPEnd{Recv: []byte{byte(i)}, SocketOptions: SocketOptions{Options: map[string]int{"nodelay": i % 2}}}
		m.Processes, m.Descriptions = append(m.Processes, p), append(m.Descriptions, Description{Kind: FDTCP, TCP: end})
	}
	return m
}

func TestTables(t *testing.T) {
	m := crowded(64)
	data, err := encodeManifest(m)
	formattest.Must(t, err)
	got, err := decodeManifest(data)
	formattest.Must(t, err)
	if want := crowded(64); !reflect.DeepEqual(got, want) || !reflect.DeepEqual(m, want) {
		t.Error("the manifest has changed")
	}
	plain, err := json.Marshal(m)
	if formattest.Must(t, err); len(data) > len(plain)/5 {
		t.Errorf("%d bytes with tables, %d without", len(data), len(plain))
	}
	got.Processes[5].Maps[99].File.Path, got.Descriptions[0].TCP.Options["nodelay"] = "", 9
	if got.Processes[6].Maps[99].File.Path == "" || got.Descriptions[2].TCP.Options["nodelay"] == 9 {
		t.Error("a change of one process shows in another")
	}
}

func TestDamagedTables(t *testing.T) {
	for name, damage := range map[string]func(*tables){
		"no layout":       func(t *tables) { t.Layouts = t.Layouts[1:] },
		"half a mapping":  func(t *tables) { t.Layouts[0] = t.Layouts[0][:1] },
		"endless number":  func(t *tables) { t.Layouts[0] = []byte{0x80} },
		"no such mapping": func(t *tables) { t.Mappings = t.Mappings[1:] },
		"no options":      func(t *tables) { t.OptionsOf = t.OptionsOf[1:] },
		"more options":    func(t *tables) { t.OptionsOf = append(t.OptionsOf, 0) },
		"no such options": func(t *tables) { t.OptionsOf[0] = -1 },
	} {
		m, tab := tabulate(crowded(2))
		if damage(tab); !errors.Is(tab.expand(m), ErrCorrupt) {
			t.Errorf("%s: accepted", name)
		}
	}
}
