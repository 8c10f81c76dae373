package image

import (
	"encoding/binary"
	"encoding/json"
	"reflect"
)

// connectionTable has the descriptions of TCP connections. A full node has tens of thousands, and as JSON they would take
// most of the time of opening its image.
type connectionTable struct {
	Templates []connectionTemplate `json:"templates"`
	// Rows has for each connection, as uvarints: its index in Manifest.Descriptions, its index in Templates, SendSeq, RecvSeq,
	// TSVal, Cookie, and the lengths of Local and Remote. The two addresses follow.
	Rows []byte `json:"rows"`
}

// connectionTemplate is a description without what a row has.
type connectionTemplate struct {
	Flags int    `json:"flags"`
	End   TCPEnd `json:"end"`
}

// isFlat reports whether copies of an end share no memory.
func isFlat(e *TCPEnd) bool {
	return e.Queue == nil && e.Settings == nil && e.Options == nil && e.Recv == nil && e.Send == nil
}

// tabulateConnections takes the connections out of descriptions that have neither blobs nor options. The table is nil without any.
func tabulateConnections(all []Description) (t *connectionTable, rest []Description) {
	t, rest = &connectionTable{}, all[:0:0]
	known := map[string]int{} // indices in Templates
	for i, d := range all {
		e := d.TCP
		if e == nil || e.Remote == "" || !isFlat(e) || !reflect.DeepEqual(d, Description{Kind: FDTCP, Flags: d.Flags, TCP: e}) {
			rest = append(rest, d)
			continue
		}
		common := connectionTemplate{d.Flags, *e}
		c := &common.End
		c.Local, c.Remote, c.SendSeq, c.RecvSeq, c.TSVal, c.Cookie = "", "", 0, 0, 0, 0
		key, _ := json.Marshal(common) //nolint:errchkjson // else encoding the manifest fails, too
		index, found := known[string(key)]
		if !found {
			index = len(t.Templates)
			known[string(key)], t.Templates = index, append(t.Templates, common)
		}
		for _, n := range [...]uint64{
			uint64(i), uint64(index), uint64(e.SendSeq), uint64(e.RecvSeq), uint64(e.TSVal), e.Cookie, uint64(len(e.Local)), uint64(len(e.Remote)), //nolint:gosec // indices
		} {
			t.Rows = binary.AppendUvarint(t.Rows, n)
		}
		t.Rows = append(append(t.Rows, e.Local...), e.Remote...)
	}
	if t.Rows == nil {
		return nil, all
	}
	return t, rest
}

// insertInto reverses tabulateConnections. count is an estimate of the rows. t may be nil.
func (t *connectionTable) insertInto(rest []Description, count int) (all []Description, ok bool) {
	if t == nil {
		return rest, true
	}
	all = make([]Description, 0, len(rest)+count)
	for rows := t.Rows; len(rows) > 0; {
		var at, index, sendSeq, recvSeq, tsVal, cookie, local, remote uint64
		for _, field := range [...]*uint64{&at, &index, &sendSeq, &recvSeq, &tsVal, &cookie, &local, &remote} {
			value, n := binary.Uvarint(rows)
			if n <= 0 {
				return nil, false
			}
			*field, rows = value, rows[n:]
		}
		before, left := at-uint64(len(all)), uint64(len(rows))
		if before > uint64(len(rest)) || local > left || remote > left-local || index >= uint64(len(t.Templates)) || !isFlat(&t.Templates[index].End) {
			return nil, false
		}
		e := t.Templates[index].End
		e.SendSeq, e.RecvSeq, e.TSVal, e.Cookie = uint32(sendSeq), uint32(recvSeq), uint32(tsVal), cookie //nolint:gosec // as they were written
		e.Local, e.Remote, rows = string(rows[:local]), string(rows[local:local+remote]), rows[local+remote:]
		all, rest = append(append(all, rest[:before]...), Description{Kind: FDTCP, Flags: t.Templates[index].Flags, TCP: &e}), rest[before:]
	}
	return append(all, rest...), true
}
