package mpirun

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/lampause/lampause/job"
)

// places says which nodes, and which of their processors, the ranks get.
type places struct {
	ppn        int
	perSocket  bool // ppn counts for each socket
	oversubscr bool
	mapBy      string
	rankBy     string
	bindTo     string   // a job.Part, "none", or "": not given
	over       job.Part // that ranks are mapped to; "": not given
	filled     bool     // a socket gets all the ranks it can before the next
	cores      int      // per rank
	report     bool     // --report-bindings
	showMap    bool     // --display-map
}

// unbound is the value of --bind-to for no binding.
const unbound = "none"

// binding returns how the nodes bind their ranks. Ranks that are mapped to a part
// of a node are bound to it unless --bind-to says otherwise, as in Open MPI; without any such option nothing
// is bound, as in hydra.
func (p *places) binding() job.Binding {
	to := cmp.Or(p.bindTo, string(p.over))
	if to == "" && p.cores > 0 {
		to = string(job.Core)
	}
	if to == "" || to == unbound {
		return job.Binding{Report: p.report}
	}
	b := job.Binding{To: job.Part(to), Cores: p.cores, Report: p.report}
	if round := cmp.Or(p.over, b.To); round.Shared() && !p.filled {
		b.Round = round
	}
	if p.perSocket {
		b.Each = p.ppn
	}
	return b
}

// crowded warns of ranks with more threads than cores.
func crowded(spec *job.Spec) []string {
	cores := max(spec.Bind.Cores, 1)
	threads, err := strconv.Atoi(getenv(spec.Env, "OMP_NUM_THREADS"))
	if spec.Bind.To == "" || spec.Bind.To.Shared() || err != nil || threads <= cores {
		return nil
	}
	return []string{fmt.Sprintf("OMP_NUM_THREADS is %d, but each rank is bound to %d: --map-by slot:PE=%d gives it as many cores", threads, cores, threads)}
}

// partOf reads the name of a part of a node, as any launcher writes it.
func partOf(v string) (job.Part, bool) {
	switch v {
	case "hwthread", "hwt":
		return job.HWThread, true
	case "core", "rr":
		return job.Core, true
	case "l3cache", "l3":
		return job.L3Cache, true
	case "numa":
		return job.NUMA, true
	case "socket", "package":
		return job.Socket, true
	}
	return "", false
}

const partNames = "hwthread, core, l3cache, numa, socket"

// bindTo reads the value of --bind-to.
func bindTo(o *options, v string) error {
	name, more, _ := strings.Cut(strings.ToLower(v), ":")
	part, known := partOf(name)
	switch {
	case name == unbound || name == "machine" || name == "board":
		o.bindTo = unbound
		return nil
	case name == "user" || strings.HasPrefix(name, "cpu"):
		return fmt.Errorf("%q: a node that replaces another may not have those processors; name a part: %s", v, partNames)
	case !known:
		return fmt.Errorf("%q is not one of none, %s", v, partNames)
	}
	o.bindTo = string(part)
	switch more {
	case "", "if-supported", "overload-allowed": // ranks that find too few cores are not bound
		return nil
	}
	var err error
	o.cores, err = number(more, "cores", 1, job.MaxRanks)
	return err
}

// mapBy reads the value of --map-by: a part, or ppr:N:PART, and modifiers.
func mapBy(o *options, v string) error {
	words := strings.FieldsFunc(v, func(r rune) bool { return r == ':' || r == ',' })
	if len(words) == 0 {
		return fmt.Errorf("%q is not one of slot, node, %s, ppr:N:PART", v, partNames)
	}
	o.mapBy, o.over, o.filled = job.MapByBlock, "", false
	if strings.EqualFold(words[0], "ppr") {
		if len(words) < 3 {
			return fmt.Errorf("%q: ppr:N:node puts N ranks on every node, ppr:N:socket on every socket", v)
		}
		if err := perPart(o, words[1], words[2]); err != nil {
			return err
		}
		return modify(o, words[3:])
	}
	name := strings.ToLower(words[0])
	part, known := partOf(name)
	switch {
	case name == "node":
		o.mapBy = job.MapByNode
	case name == "slot" || name == "block":
		o.filled = true
	case known:
		o.over = part
	default:
		return fmt.Errorf("%q is not one of slot, node, %s, ppr:N:PART", words[0], partNames)
	}
	return modify(o, words[1:])
}

// perPart puts n ranks on every node, or on every socket.
func perPart(o *options, n, part string) (err error) {
	o.perSocket = part == "socket" || part == "package"
	if part != "node" && !o.perSocket {
		return fmt.Errorf("%q: ranks are counted per node or socket", part)
	}
	if o.perSocket {
		o.over = job.Socket
	}
	o.ppn, err = number(n, "ranks per "+part, 1, job.MaxRanks)
	return err
}

// modify reads what follows the part in --map-by.
func modify(o *options, words []string) (err error) {
	for _, w := range words {
		name, value, _ := strings.Cut(strings.ToUpper(w), "=")
		switch name {
		case "PE":
			if o.cores, err = number(value, "cores", 1, job.MaxRanks); err != nil {
				return err
			}
		case "OVERSUBSCRIBE":
			o.oversubscr = true
		case "NOOVERSUBSCRIBE":
			o.oversubscr = false
		default:
			return fmt.Errorf("%q is not one of PE=N, OVERSUBSCRIBE, NOOVERSUBSCRIBE", w)
		}
	}
	return nil
}

// rankBy reads the value of --rank-by.
func rankBy(o *options, v string) error {
	switch strings.ToLower(v) {
	case "slot", "core", "hwthread", "fill":
		o.rankBy = job.MapByBlock
	case "node":
		o.rankBy = job.MapByNode
	default:
		return fmt.Errorf("%q is not one of slot, node; within a node, ranks are numbered as --map-by places them", v)
	}
	return nil
}

// placeOptions are the options about nodes and processors.
func placeOptions() []option {
	word := func(f func(*options, string) error, v string) func(*options, []string) error {
		return func(o *options, _ []string) error { return f(o, v) }
	}
	return []option{
		{names: []string{"ppn", "N", "npernode", "perhost"}, values: []string{"N"}, help: "ranks per node, whatever its slots; without -n on every node", set: one(func(o *options, v string) error { return perPart(o, v, "node") })},
		{names: []string{"npersocket"}, values: []string{"N"}, help: "ranks per socket, the same way", set: one(func(o *options, v string) error { return perPart(o, v, "socket") })},
		{names: []string{"pernode"}, help: "one rank per node", set: flag(func(o *options) { o.ppn, o.perSocket = 1, false })},
		{names: []string{"oversubscribe"}, help: "put more ranks on nodes than they have slots", set: flag(func(o *options) { o.oversubscr = true })},
		{names: []string{"nooversubscribe"}, set: flag(func(o *options) { o.oversubscr = false })},
		{names: []string{"map-by"}, values: []string{"PLACE"}, help: "slot (default): fill each node in turn; node: round-robin; core, socket...: fill nodes and bind to that part; ppr:N:node or ppr:N:socket. Add :PE=N for N cores per rank, or :OVERSUBSCRIBE", set: one(mapBy)},
		{names: []string{"bynode"}, set: word(mapBy, "node")},
		{names: []string{"byslot"}, set: word(mapBy, "slot")},
		{names: []string{"bycore"}, set: word(mapBy, "core")},
		{names: []string{"rank-by"}, values: []string{"slot|node"}, help: "number the ranks node by node, or round the nodes (default: as they are mapped)", set: one(rankBy)},
		{names: []string{"bind-to"}, values: []string{"PART"}, help: "bind each rank to a hwthread, core, l3cache, numa or socket, also after a recovery; on a node with too few free cores no rank is bound (default none)", set: one(bindTo)},
		{names: []string{"bind-to-core"}, set: word(bindTo, "core")},
		{names: []string{"bind-to-socket"}, set: word(bindTo, "socket")},
		{names: []string{"bind-to-none"}, set: word(bindTo, unbound)},
		{names: []string{"cpus-per-proc", "cpus-per-rank"}, values: []string{"N"}, set: one(func(o *options, v string) error { return modify(o, []string{"PE=" + v}) })},
		{names: []string{"report-bindings"}, help: "print each rank's binding on the standard error", set: flag(func(o *options) { o.report = true })},
		{names: []string{"display-map"}, help: "print which node each rank is on", set: flag(func(o *options) { o.showMap = true })},
		{names: []string{"display-devel-map", "display-diffable-map"}, set: flag(func(o *options) { o.showMap = true })},
	}
}
