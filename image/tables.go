package image

import (
	"encoding/binary"
	"fmt"
	"maps"
	"reflect"
	"slices"
)

// tables hold once what the processes of a pod have in common. All ranks map the same libraries, and their
// connections have the same options, which would be four fifths of a manifest.
type tables struct {
	// Mappings begin at address 0.
	Mappings []Mapping `json:"mappings,omitempty"`
	// Layouts replace Process.Maps, one for each process. A mapping is two uvarints: its distance from the end of the
	// one before, and its index in Mappings.
	Layouts [][]byte `json:"layouts,omitempty"`

	Options []map[string]int `json:"options,omitempty"`
	// OptionsOf replace TCPEnd.Options, one for each description that has a TCPEnd. They are indices in Options.
	OptionsOf []int `json:"options_of,omitempty"`

	Connections *connectionTable `json:"connections,omitempty"`
}

// mostOptions bounds an entry of tables.Options, and with it the memory that a manifest takes for each of its bytes.
const mostOptions = 256

// tabulate returns a copy of m without what the tables have.
func tabulate(m *Manifest) (*Manifest, *tables) {
	c, t := *m, &tables{}
	c.Processes, c.Descriptions = slices.Clone(m.Processes), slices.Clone(m.Descriptions)
	similar := map[[3]uint64][]int{}
	for i := range c.Processes {
		p := &c.Processes[i]
		t.Layouts, p.Maps = append(t.Layouts, t.layout(p.Maps, similar)), nil
	}
	for i := range c.Descriptions {
		if d := &c.Descriptions[i]; d.TCP != nil {
			d.TCP = clone(d.TCP)
			t.OptionsOf, d.TCP.Options = append(t.OptionsOf, t.options(d.TCP.Options)), nil
		}
	}
	t.Connections, c.Descriptions = tabulateConnections(c.Descriptions)
	return &c, t
}

// layout adds the mappings that t lacks. similar has their indices, by length, offset and inode number.
func (t *tables) layout(list []Mapping, similar map[[3]uint64][]int) (out []byte) {
	var end uint64
	for _, v := range list {
		out, end = binary.AppendUvarint(out, v.Start-end), v.End
		v.Start, v.End = 0, v.End-v.Start
		key := [3]uint64{v.End, v.Offset, 0}
		if v.File != nil {
			key[2] = v.File.Ino
		}
		k := slices.IndexFunc(similar[key], func(i int) bool { return reflect.DeepEqual(&t.Mappings[i], &v) })
		if k < 0 {
			k = len(similar[key])
			similar[key], t.Mappings = append(similar[key], len(t.Mappings)), append(t.Mappings, v)
		}
		out = binary.AppendUvarint(out, uint64(similar[key][k])) //nolint:gosec // an index
	}
	return out
}

// options returns the index of o, which it adds unless one of the latest entries is equal.
func (t *tables) options(o map[string]int) int {
	const latest = 32
	for i := len(t.Options) - 1; i >= max(0, len(t.Options)-latest); i-- {
		if maps.Equal(t.Options[i], o) {
			return i
		}
	}
	t.Options = append(t.Options, o)
	return len(t.Options) - 1
}

// expand reverses tabulate in place. t is nil in the images of releases up to c984175b.
func (t *tables) expand(m *Manifest) error {
	if t == nil {
		return nil
	}
	damaged := fmt.Errorf("%w: manifest tables", ErrCorrupt)
	if len(t.Layouts) != len(m.Processes) {
		return damaged
	}
	var ok bool
	for i, layout := range t.Layouts {
		if m.Processes[i].Maps, ok = t.mappings(layout); !ok {
			return damaged
		}
	}
	if m.Descriptions, ok = t.Connections.insertInto(m.Descriptions, len(t.OptionsOf)); !ok {
		return damaged
	}
	left := t.OptionsOf
	for i := range m.Descriptions {
		end := m.Descriptions[i].TCP
		if end == nil {
			continue
		}
		if len(left) == 0 || left[0] < 0 || left[0] >= len(t.Options) || len(t.Options[left[0]]) > mostOptions {
			return damaged
		}
		end.Options, left = maps.Clone(t.Options[left[0]]), left[1:]
	}
	if len(left) > 0 {
		return damaged
	}
	return nil
}

// mappings returns those of a layout. Each has files of its own, since a restore changes them in place.
func (t *tables) mappings(layout []byte) (list []Mapping, ok bool) {
	for end := uint64(0); len(layout) > 0; {
		gap, n := binary.Uvarint(layout)
		if n <= 0 {
			return nil, false
		}
		index, k := binary.Uvarint(layout[n:])
		if k <= 0 || index >= uint64(len(t.Mappings)) {
			return nil, false
		}
		v := t.Mappings[index]
		v.Start, v.End = end+gap, end+gap+v.End
		v.File, v.Gone, v.AIO, v.Advice = clone(v.File), clone(v.Gone), clone(v.AIO), slices.Clip(v.Advice)
		list, end, layout = append(list, v), v.End, layout[n+k:]
	}
	return list, true
}
