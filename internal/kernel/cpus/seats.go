package cpus

import (
	"fmt"
	"slices"
	"strings"

	"github.com/lampause/lampause/job"
)

// Seats lists the places for ranks that b asks for, in the order in which the ranks
// of a node take them. It is empty when none of the parts over which ranks are distributed round-robin has as
// many cores as b wants for each.
func (t Topology) Seats(b job.Binding) []Set {
	unit := job.Core
	if b.To == job.HWThread {
		unit = job.HWThread
	}
	var rows [][]Set // by part of b.Round
	for _, part := range t.Parts(b.Round) {
		var row []Set
		for units := range slices.Chunk(part.Parts(unit), max(b.Cores, 1)) {
			if len(units) == max(b.Cores, 1) {
				row = append(row, t.widened(slices.Concat(units...), b))
			}
		}
		rows = append(rows, row)
	}
	var seats []Set
	for left := true; left; {
		left = false
		for i, row := range rows {
			n := min(max(b.Each, 1), len(row))
			seats, rows[i] = append(seats, row[:n]...), row[n:]
			left = left || n > 0
		}
	}
	return seats
}

// widened returns the parts that b binds to and that some of the processors in s
// belong to; cores and hwthreads are s itself.
func (t Topology) widened(s Topology, b job.Binding) Set {
	if !b.To.Shared() {
		return s.Set()
	}
	var out Topology
	for _, p := range t.Parts(b.To) {
		if slices.ContainsFunc(p, func(c cpu) bool { return slices.Contains(s, c) }) {
			out = append(out, p...)
		}
	}
	return out.Set()
}

// Report says what s is in t, in the words and the drawing of Open MPI's
// --report-bindings: "bound to socket 0[core 0[hwt 0-1]]: [BB/..][../..]".
func (t Topology) Report(s Set) string {
	if len(s) == len(t) {
		return "is not bound (or bound to all available processors)"
	}
	var names []string
	var drawing strings.Builder
	core := 0
	for i, socket := range t.Parts(job.Socket) {
		drawing.WriteByte('[')
		for j, c := range socket.Parts(job.Core) {
			if j > 0 {
				drawing.WriteByte('/')
			}
			var threads Set
			for k, thread := range c {
				mark := byte('.')
				if slices.Contains(s, thread.id) {
					mark, threads = 'B', append(threads, k)
				}
				drawing.WriteByte(mark)
			}
			if len(threads) > 0 {
				names = append(names, fmt.Sprintf("socket %d[core %d[hwt %v]]", i, core, threads))
			}
			core++
		}
		drawing.WriteByte(']')
	}
	return "bound to " + strings.Join(names, ", ") + ": " + drawing.String()
}
