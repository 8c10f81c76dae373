// Package treeload is the payload with which lamd/peer/relay carries requests to many nodes. What is the same
// for all of them is in it once. Simulations weigh it.
package treeload

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/membership/tree"
)

// Load is the payload of a message of the tree. What is the same for all nodes is in
// it once: the job's specification, address book, placement and record grow with the
// job, and one of each per pod would grow with its square.
type Load struct {
	Common map[string]json.RawMessage     `json:"common,omitempty"` // fields of bodies
	Lists  *ranges                        `json:"lists,omitempty"`
	Parts  map[job.NodeID]json.RawMessage `json:"parts"` // lists of part

	head func() ([]byte, error) // of a decoded load: its JSON up to the value of Parts
}

// Part is what one node is asked for.
type Part struct {
	Ref    uint64          `json:"ref"`
	Pod    job.PodID       `json:"pod"`
	Kind   nodeapi.Kind    `json:"kind"`
	Body   json.RawMessage `json:"body,omitempty"`
	Common []string        `json:"common,omitempty"` // fields of Body that are to be taken from the load
	Lists  bool            `json:"lists,omitempty"`  // likewise its lists
}

// commonMin is the size of the smallest field, in bytes of JSON, that is worth sending only
// once.
const commonMin = 32

// Pack makes the payload out of asks, of which there is at least one.
func (k *Packer) Pack(asks []nodeapi.Ask) (json.RawMessage, error) {
	l, err := k.loadOf(asks)
	if err != nil {
		return nil, err
	}
	return json.Marshal(l)
}

// Weigh returns how many bytes of asks are in every message of their tree, and how many more there are on
// average for each node behind the receiver. It is for simulations.
//
// Expected errors: a body cannot be encoded.
func Weigh(asks []nodeapi.Ask) (common, each int, err error) {
	l, err := new(Packer).loadOf(asks)
	if err != nil {
		return 0, 0, err
	}
	const quotes = len(`"":,`)
	for name, v := range l.Common {
		common += len(name) + quotes + len(v)
	}
	if l.Lists != nil {
		text, _ := json.Marshal(l.Lists) // it has only numbers, strings and addresses
		common += len(text)
	}
	for node, v := range l.Parts {
		each += 2*(len(node)+quotes) + len(v) // the view names it, too
	}
	return common, each / len(l.Parts), nil
}

func (k *Packer) loadOf(asks []nodeapi.Ask) (l Load, err error) {
	l.Parts = map[job.NodeID]json.RawMessage{}
	parts := map[job.NodeID][]Part{}
	first, shared := swapLists(asks[0].Body, lists{})
	if !reflect.DeepEqual(shared, lists{}) {
		_, spec := first.(podapi.PodSpec)
		l.Lists = k.rangesOf(shared, spec)
	}
	var p Part
	for i, a := range asks {
		// Bodies that share their large fields are compared in no time; encoding each would
		// grow with the square of the job.
		if i == 0 || !reflect.DeepEqual(a.Body, asks[i-1].Body) {
			body, own := swapLists(a.Body, lists{})
			listed := l.Lists != nil && reflect.DeepEqual(own, shared)
			if !listed {
				body = a.Body
			}
			if p, err = l.partOf(body, first); err != nil {
				return l, err
			}
			p.Lists = listed
		}
		p.Ref, p.Pod, p.Kind = a.Ref, a.Pod, a.Kind
		parts[a.Node] = append(parts[a.Node], p)
	}
	for node, of := range parts {
		if l.Parts[node], err = json.Marshal(of); err != nil {
			return l, fmt.Errorf("encode ops: %w", err)
		}
	}
	return l, nil
}

// partOf returns a part with a body, less the fields that the load has. It takes those from the first body.
func (l *Load) partOf(body, first any) (p Part, err error) {
	body, p.Common = l.without(body, first)
	fields, err := fieldsOf(body)
	if err != nil {
		return p, err
	}
	if l.Common == nil {
		l.Common = maps.Clone(fields)
		maps.DeleteFunc(l.Common, func(_ string, v json.RawMessage) bool { return len(v) < commonMin })
	}
	for _, name := range p.Common {
		delete(fields, name)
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

// without empties the fields of a struct that the load has from the first body, so that they are not encoded
// again, and returns their names.
func (l *Load) without(body, first any) (rest any, names []string) {
	v, f := reflect.ValueOf(body), reflect.ValueOf(first)
	if len(l.Common) == 0 || v.Kind() != reflect.Struct || v.Type() != f.Type() {
		return body, nil
	}
	out := reflect.New(v.Type()).Elem()
	out.Set(v)
	for i := range v.NumField() {
		name, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("json"), ",")
		if l.Common[name] != nil && reflect.DeepEqual(v.Field(i).Interface(), f.Field(i).Interface()) {
			out.Field(i).SetZero()
			names = append(names, name)
		}
	}
	return out.Interface(), names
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

// Unpack returns what a node is asked for, with whole bodies; nothing when
// it only relays.
func Unpack(payload json.RawMessage, node job.NodeID) ([]Part, error) {
	l, err := Decode(payload)
	if err != nil {
		return nil, err
	}
	mine, ok := l.Parts[node]
	if !ok {
		return nil, nil
	}
	var parts []Part
	if err := json.Unmarshal(mine, &parts); err != nil {
		return nil, fmt.Errorf("message of the tree: %w", err)
	}
	for i := range parts {
		if err := parts[i].complete(l.Common); err != nil {
			return nil, err
		}
		if p := &parts[i]; p.Lists && l.Lists != nil {
			if p.Body, err = l.Lists.fill(p.Body); err != nil {
				return nil, fmt.Errorf("message of the tree: %w", err)
			}
			p.Lists = false
		}
	}
	return parts, nil
}

// complete fills in the fields that were sent once.
func (p *Part) complete(common map[string]json.RawMessage) error {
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

// Narrow returns a message that names only the nodes of its interval, and has only their parts of l. Their tree
// keeps its shape, with the receiver as its root. What is common grows with the job, and is encoded once for all messages.
//
// Precondition: l comes from Decode.
func (l *Load) Narrow(m tree.Message) (tree.Message, error) {
	all, root := m.View.Nodes, max(slices.Index(m.View.Nodes, m.Root), 0)
	share := make(map[job.NodeID]json.RawMessage, m.Hi-m.Lo)
	nodes := make([]job.NodeID, m.Hi-m.Lo)
	for i := range nodes {
		nodes[i] = all[(root+m.Lo+i)%len(all)]
		if part, ok := l.Parts[nodes[i]]; ok {
			share[nodes[i]] = part
		}
	}
	m.View.Nodes, m.Root, m.Lo, m.Hi, m.Skip = nodes, nodes[0], 0, len(nodes), nil // those skipped come before Lo
	head, err := l.head()
	if err != nil {
		return m, err
	}
	parts, err := json.Marshal(share)
	m.Payload = slices.Concat(head, parts, []byte("}"))
	return m, err
}

// Decode reads a payload.
func Decode(payload json.RawMessage) (*Load, error) {
	var l Load
	if err := json.Unmarshal(payload, &l); err != nil {
		return nil, fmt.Errorf("message of the tree: %w", err)
	}
	l.head = sync.OnceValues(func() ([]byte, error) {
		text, err := json.Marshal(Load{Common: l.Common, Lists: l.Lists})
		return bytes.TrimSuffix(text, []byte("null}")), err
	})
	return &l, nil
}
