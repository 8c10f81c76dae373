package relay

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/nodeapi"
	"github.com/lampause/lampause/membership/tree"
)

// load is the payload of a message of the tree. What is the same for all nodes is in
// it once: the job's specification, address book, placement and record grow with the
// job, and one of each per pod would grow with its square.
type load struct {
	Common map[string]json.RawMessage     `json:"common,omitempty"` // fields of bodies
	Parts  map[job.NodeID]json.RawMessage `json:"parts"`            // lists of part
}

// part is what one node is asked for.
type part struct {
	Ref    uint64          `json:"ref"`
	Pod    job.PodID       `json:"pod"`
	Kind   nodeapi.Kind    `json:"kind"`
	Body   json.RawMessage `json:"body,omitempty"`
	Common []string        `json:"common,omitempty"` // fields of Body that are to be taken from the load
}

// commonMin is the size of the smallest field, in bytes of JSON, that is worth sending only
// once.
const commonMin = 32

// pack makes the payload out of asks, of which there is at least one.
func pack(asks []nodeapi.Ask) (json.RawMessage, error) {
	l := load{Parts: map[job.NodeID]json.RawMessage{}}
	parts := map[job.NodeID][]part{}
	var p part
	for i, a := range asks {
		// Bodies that share their large fields are compared in no time; encoding each would
		// grow with the square of the job.
		if i == 0 || !reflect.DeepEqual(a.Body, asks[i-1].Body) {
			var err error
			if p, err = l.partOf(a.Body); err != nil {
				return nil, err
			}
		}
		p.Ref, p.Pod, p.Kind = a.Ref, a.Pod, a.Kind
		parts[a.Node] = append(parts[a.Node], p)
	}
	for node, of := range parts {
		b, err := json.Marshal(of)
		if err != nil {
			return nil, fmt.Errorf("encode ops: %w", err)
		}
		l.Parts[node] = b
	}
	return json.Marshal(l)
}

// partOf returns a part with a body, less the fields that the load has. It takes those from the first body.
func (l *load) partOf(body any) (p part, err error) {
	fields, err := fieldsOf(body)
	if err != nil {
		return p, err
	}
	if l.Common == nil {
		l.Common = maps.Clone(fields)
		maps.DeleteFunc(l.Common, func(_ string, v json.RawMessage) bool { return len(v) < commonMin })
	}
	for name, v := range l.Common {
		if bytes.Equal(fields[name], v) {
			delete(fields, name)
			p.Common = append(p.Common, name)
		}
	}
	slices.Sort(p.Common)
	if p.Body, err = json.Marshal(fields); err != nil {
		return p, fmt.Errorf("encode ops: %w", err)
	}
	return p, nil
}

// fieldsOf returns the fields of a body as they travel.
func fieldsOf(body any) (map[string]json.RawMessage, error) {
	fields := map[string]json.RawMessage{}
	b, err := json.Marshal(body)
	if err == nil {
		err = json.Unmarshal(b, &fields)
	}
	if err != nil {
		return nil, fmt.Errorf("encode ops: %w", err)
	}
	return fields, nil
}

// unpack returns what a node is asked for, with whole bodies; nothing when
// it only relays.
func unpack(payload json.RawMessage, node job.NodeID) ([]part, error) {
	var l load
	if err := json.Unmarshal(payload, &l); err != nil {
		return nil, fmt.Errorf("message of the tree: %w", err)
	}
	mine, ok := l.Parts[node]
	if !ok {
		return nil, nil
	}
	var parts []part
	if err := json.Unmarshal(mine, &parts); err != nil {
		return nil, fmt.Errorf("message of the tree: %w", err)
	}
	for i := range parts {
		if err := parts[i].complete(l.Common); err != nil {
			return nil, err
		}
	}
	return parts, nil
}

// complete fills in the fields that were sent once.
func (p *part) complete(common map[string]json.RawMessage) error {
	if len(p.Common) == 0 {
		return nil
	}
	fields := map[string]json.RawMessage{}
	if err := json.Unmarshal(p.Body, &fields); err != nil {
		return fmt.Errorf("message of the tree: %w", err)
	}
	for _, name := range p.Common {
		v, ok := common[name]
		if !ok {
			return fmt.Errorf("message of the tree: field %q is missing", name)
		}
		fields[name] = v
	}
	b, err := json.Marshal(fields)
	if err != nil {
		return fmt.Errorf("message of the tree: %w", err)
	}
	p.Body, p.Common = b, nil
	return nil
}

// prune keeps the parts of the nodes in a message's interval.
func prune(m tree.Message) (json.RawMessage, error) {
	var l load
	if err := json.Unmarshal(m.Payload, &l); err != nil {
		return nil, fmt.Errorf("message of the tree: %w", err)
	}
	all := l.Parts
	l.Parts = make(map[job.NodeID]json.RawMessage, m.Hi-m.Lo)
	root := max(slices.Index(m.View.Nodes, m.Root), 0)
	for i := m.Lo; i < m.Hi; i++ {
		n := m.View.Nodes[(root+i)%len(m.View.Nodes)]
		if part, ok := all[n]; ok {
			l.Parts[n] = part
		}
	}
	return json.Marshal(l)
}
