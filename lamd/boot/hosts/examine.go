package hosts

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/doctor"
	"github.com/lampause/lampause/mpi/rankenv"
)

// Finding is what was found out about a host, or about all of them when Host is empty.
type Finding struct {
	Host string `json:"host,omitempty"`
	doctor.Result
}

// Checks that concern several hosts together.
const (
	checkAccess = "access"
	checkFit    = "place in a cluster"
	checkClock  = "clock"
	checkCPU    = "CPU"
)

// Examine has every host report what it can do, and tries the networks between them, as
// Boot would. Nothing is started there but the agents, and nothing is left.
func Examine(ctx context.Context, o Options) []Finding {
	b := newBoot(o)
	defer b.close()
	about := make([][]Finding, len(b.hosts))
	there := make([]bool, len(b.hosts))
	_ = b.each(func(h *host) error {
		i := slices.Index(b.hosts, h)
		about[i], there[i] = b.examine(ctx, h)
		return nil
	})
	all := slices.Concat(about...)
	rest := newBoot(o) // of those that take part
	rest.hosts = nil
	for i, h := range b.hosts {
		if there[i] {
			rest.hosts = append(rest.hosts, h)
		}
	}
	if len(rest.hosts) == 0 {
		return all
	}
	for i, err := range rest.alike() {
		if err != nil {
			all = append(all, finding(rest.hosts[i], checkFit, err))
		}
	}
	return slices.Concat(all, rest.processors(), rest.connections(ctx), fabricBetween(ctx, rest.hosts))
}

// finding turns a refusal into a Finding; the remedy is the text after the first semicolon.
func finding(h *host, check string, err error) Finding {
	f := Finding{Result: doctor.Result{Check: check, Status: doctor.Missing}}
	if h != nil {
		f.Host = h.entry.Host
	}
	f.Detail, f.Cure, _ = strings.Cut(err.Error(), "; ")
	return f
}

// examine looks at one host, and reports whether it can take part.
func (b *boot) examine(ctx context.Context, h *host) (all []Finding, fits bool) {
	ctx, cancel := context.WithTimeout(ctx, lookMax)
	defer cancel()
	say := func(check string, status doctor.Status, detail, cure string) {
		all = append(all, Finding{h.entry.Host, doctor.Result{Check: check, Status: status, Detail: detail, Cure: cure}})
	}
	sent := time.Now()
	err := b.call(ctx, h)
	late := skew(sent, h.facts)
	if h.s == nil || !h.s.heard {
		return []Finding{finding(h, checkAccess, err)}, false
	}
	say(checkAccess, doctor.OK, "its agent answers", "")
	if err == nil {
		err = b.fits(h.facts)
		if late != "" {
			say(checkClock, doctor.Warn, late, clockCure)
		} else {
			say(checkClock, doctor.OK, "as here", "")
		}
	}
	if err != nil {
		all = append(all, finding(h, checkFit, err))
	}
	if len(h.facts.RDMA) > 0 {
		say("RDMA", doctor.OK, strings.Join(h.facts.RDMA, "; ")+"; only for jobs with --fabric "+rankenv.FabricFor(h.facts.RDMA[0]), "")
	}
	for _, n := range h.facts.Notes {
		say("own disk", doctor.Warn, n, "set LAM_STATE_DIR to a directory that each host has for itself")
	}
	var results []doctor.Result
	if err := h.s.ask(ctx, doExamine, examineOrder{h.facts.Dirs, fabricSettings()}, &results); err != nil {
		return append(all, finding(h, "examination", err)), false
	}
	for _, r := range results {
		all = append(all, Finding{h.entry.Host, r})
	}
	return all, err == nil
}

// processors reports on which hosts a program that ran on another host could not continue.
func (b *boot) processors() []Finding {
	var all []Finding
	for _, h := range b.hosts {
		from := map[string][]job.NodeID{}
		for _, o := range b.hosts {
			if why := h.facts.Offers.Lacks(o.facts.Offers); why != "" {
				from[why] = append(from[why], job.NodeID(o.entry.Host))
			}
		}
		for why, of := range from {
			m := job.Misfit{Node: job.NodeID(h.entry.Host), From: of, Why: why}
			all = append(all, Finding{h.entry.Host, doctor.Result{
				Check: checkCPU, Status: doctor.Warn, Detail: m.String(),
				Cure: "let spares be at least as new as the others; a program that is built for the older CPU, and its libraries, still choose code for the newer one where they run",
			}})
		}
		if len(from) == 0 {
			all = append(all, Finding{h.entry.Host, doctor.Result{Check: checkCPU, Status: doctor.OK, Detail: "can take over from the others"}})
		}
	}
	return all
}

// connections tries the networks between the hosts. The first that connects all is the one
// that Boot would take.
func (b *boot) connections(ctx context.Context) []Finding {
	ways, err := b.ways(ctx)
	if err != nil {
		return []Finding{finding(nil, "network", err)}
	}
	var all []Finding
	taken := false
	for _, w := range ways {
		f := Finding{Result: doctor.Result{Check: "network " + w.name, Status: doctor.OK, Detail: "connects all hosts, too"}}
		switch err := b.try(ctx, w); {
		case err != nil:
			f = finding(nil, f.Check, err)
		case !taken:
			taken = true
			f.Detail = fmt.Sprintf("is taken; TCP between the hosts: %v", b.measure(ctx))
		}
		all = append(all, f)
	}
	for i := range all {
		if taken && all[i].Status == doctor.Missing {
			all[i].Status = doctor.Warn // this network is not needed
		}
	}
	return all
}

// examineOrder has an agent try what a node needs.
type examineOrder struct {
	paths.Dirs

	FabricSettings []string `json:"fabric_settings,omitempty"`
}

// stageOf is an argument of the agent, before the name of a stage of package doctor.
const stageOf = "--stage"

func examineHere(ctx context.Context, o examineOrder) []doctor.Result {
	return doctor.Run(ctx, examiner(o))
}

func examiner(o examineOrder) doctor.Config {
	return doctor.Config{
		Stage:   func(name string) []string { return []string{"/proc/self/exe", "agent", stageOf, name} },
		Runtime: o.Runtime, State: o.State, Host: true, FabricSettings: o.FabricSettings,
	}
}

// examineStage is what the agent's program does when examineHere executes it again.
func examineStage(ctx context.Context, name string, in io.Reader, out io.Writer) int {
	if err := examiner(examineOrder{}).RunStage(ctx, name, in, out); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return job.ExitInternal
	}
	return 0
}
