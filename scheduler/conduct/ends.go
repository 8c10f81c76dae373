package conduct

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// forgetEnds drops what was known of ends of ranks: a rollback undoes them.
func (c *conductor) forgetEnds() {
	c.exits, c.bad, c.gone, c.why, c.goneWhy, c.hold = map[job.Rank]job.Exit{}, nil, nil, "", "", 0
	c.alien, c.silence.said, c.blame = map[job.Rank]string{}, nil, blame{c: c}
	c.overruns, c.findings, c.noInput = nil, nil, ""
}

// report takes an event of a pod's stream.
func (c *conductor) report(ev PodReport) {
	if int(ev.Pod) >= len(c.j.Pods) || ev.Pod < 0 || c.j.Pods[ev.Pod].Node != ev.Node {
		return
	}
	key := podKey{ev.Pod, c.j.Pods[ev.Pod].Built}
	if ev.Event.Seq <= c.seen[key] || ev.Event.Incarnation < key.built {
		return // read before, or of an earlier build of the pod
	}
	c.seen[key] = ev.Event.Seq
	if ev.Event.Kind == "warning" && usertext.IsNews(c.j.Warnings, ev.Event.Text) { // no recovery voids it: a pod says it once
		c.l.propose(&scope{}, scheduler.Command{Warn: &scheduler.Warn{Job: c.id, Node: ev.Node, Text: ev.Event.Text}}, func(Done) {})
	}
	if ev.Event.Kind == "journal-loss" && ev.Event.Loss.Supersedes(c.j.JournalLoss) { // likewise: the journal stays incomplete
		cmd := scheduler.ReportLoss{Job: c.id, Loss: ev.Event.Loss}
		c.l.propose(&scope{}, scheduler.Command{ReportLoss: &cmd}, func(Done) { c.schedule.followLoss(c.j, c.l.now) })
	}
	if ev.Event.Incarnation != c.j.Incarnation || c.mode == ending {
		return
	}
	switch ev.Event.Kind {
	case "exit":
		if ev.Event.Notes != nil {
			c.findings = scheduler.WorstNotes(c.findings, *ev.Event.Notes)
		}
		if ev.Event.Exit != nil {
			c.exited(*ev.Event.Exit)
		}
	case "torn":
		c.podGone(PodGone{Job: c.id, Pod: ev.Pod, Node: ev.Node, Text: ev.Event.Text}, true) // a recovery from the death of another node comes first
	case "overrun":
		if o := ev.Event.Overrun; o != nil && !slices.ContainsFunc(c.overruns, func(p job.Overrun) bool { return p.ID == o.ID }) {
			c.overruns = append(c.overruns, *o)
		}
	case "blocked", "unblocked":
		b := scheduler.Backlog{Job: c.id, Incarnation: c.j.Incarnation, Pod: ev.Pod, Full: ev.Event.Kind == "blocked"}
		c.l.propose(c.scope, scheduler.Command{Backlog: &b}, func(Done) {})
	case "silent":
		c.silence.hear(ev.Pod, ev.Event.Silence)
	case "takes-part", "waits", "objects":
		c.hearProgram(ev.Pod, ev.Event)
	case "no-input":
		c.noInput = ev.Event.Text
	case "unserved":
		c.alien[ev.Event.Rank] = ev.Event.Text
	case "abort":
		x := job.Exit{Rank: ev.Event.Rank, Code: 1}
		if ev.Event.Exit != nil {
			x = *ev.Event.Exit
		}
		if x.Status() == 0 {
			x.Code = 1
		}
		if c.why == "" {
			c.why = fmt.Sprintf("rank %d called MPI_Abort: %s", x.Rank, ev.Event.Text)
		}
		c.exited(x)
	}
}

func (c *conductor) exited(x job.Exit) {
	if _, ok := c.exits[x.Rank]; ok {
		return
	}
	c.exits[x.Rank] = x
	if x.Status() != 0 {
		c.bad = append(c.bad, x.Rank)
		c.holdOn()
	}
}

// podGone handles the report that a pod vanished on a living node, or is torn.
func (c *conductor) podGone(ev PodGone, torn bool) {
	if int(ev.Pod) >= len(c.j.Pods) || ev.Pod < 0 {
		return
	}
	p := c.j.Pods[ev.Pod]
	if p.Node != ev.Node || ev.Incarnation != 0 && ev.Incarnation != p.Built || c.mode == ending {
		return
	}
	if len(c.blame.vanished) == 0 {
		c.goneWhy = ev.Text
	}
	if !torn && !slices.Contains(c.blame.vanished, ev.Pod) {
		c.blame.vanished = append(c.blame.vanished, ev.Pod)
	}
	if slices.Contains(c.gone, ev.Pod) {
		return
	}
	c.gone = append(c.gone, ev.Pod)
	c.holdOn()
	switch c.mode {
	case recovering:
		if c.rec.began(ev.Pod) {
			c.redo(scheduler.Recover{Pods: []job.PodIndex{ev.Pod}, Why: scheduler.WhyRedo, Cause: fmt.Sprintf("the %s of %s ended: %s", c.j.Label().Either("pod", "processes"), c.podText(ev.Pod), ev.Text)})
		}
	}
}

// rollCall looks for pods that their node does not have.
func (c *conductor) rollCall(ev RollCall) {
	if c.mode != running {
		return
	}
	for _, p := range c.podsAt[ev.Node] {
		built := c.j.Pods[p].Built
		switch since, missing := c.absent[p]; {
		case slices.Contains(ev.Pods, PodAt{Job: c.id, Pod: p, Built: built}):
			delete(c.absent, p)
		case !missing:
			c.absent[p] = c.l.now
		case c.l.now >= since+c.l.cfg.Absence:
			c.podGone(PodGone{Job: c.id, Pod: p, Node: ev.Node.Node, Incarnation: built, Text: "its supervisor is gone"}, false)
		}
	}
}

func (c *conductor) holdOn() {
	if c.hold == 0 {
		c.since = c.l.now
		c.hold = c.l.now + c.l.cfg.CrashHold
	}
}

// judge decides what the exits of ranks mean. It waits a moment first, because they may be caused by the
// death of a node, which makes the programs on its peers fail too.
func (c *conductor) judge() {
	if c.busy || c.l.now < c.pause {
		return
	}
	if c.mode == launching && len(c.gone) > 0 && c.hold <= c.l.now {
		// The answer to StartPod, which carries the reason, has had time to arrive.
		c.launchLost(c.gone, scheduler.End{Code: job.ExitNoNodes, Reason: c.lossText()})
	}
	if c.mode != running {
		return
	}
	if len(c.overruns) > 0 { // before any end: it may have caused one, and it changes what an end means
		c.passOverrun()
		return
	}
	if c.noInput != "" {
		c.finish(scheduler.End{Code: job.ExitNoNodes, Reason: c.noInput})
		return
	}
	if c.unserved() {
		c.finish(scheduler.End{Code: job.ExitUsage, Reason: c.alien[slices.Min(slices.Collect(maps.Keys(c.alien)))]})
		return
	}
	if len(c.bad) == 0 && len(c.gone) == 0 {
		if len(c.exits) == c.j.Spec.Ranks {
			c.finish(scheduler.End{Own: true})
		}
		return
	}
	if c.hold > c.l.now {
		return
	}
	if c.l.now < c.since+c.l.cfg.CrashMax {
		for _, p := range c.pods() {
			// A daemon that is being restarted may still report a killed rank. A missing pod may have vanished
			// under a former leader.
			_, missing := c.absent[p]
			if missing && len(c.gone) == 0 || c.l.guard.suspected(c.where(p)) || !c.l.guard.heardSince(c.where(p), c.since) {
				c.hold = c.l.now + c.l.cfg.CrashHold
				return
			}
		}
	}
	if c.l.guard.outage.active || c.blame.awaitPods() {
		c.hold = c.l.now + c.l.cfg.CrashHold
		return
	}
	c.blame.dropConsequences()
	c.verdict()
}

// passOverrun puts the first report into the log, which decides what becomes of the job.
func (c *conductor) passOverrun() {
	c.busy = true
	c.l.propose(c.scope, scheduler.Command{Overrun: &scheduler.Overrun{Job: c.id, Incarnation: c.inc, Report: c.overruns[0]}}, func(d Done) {
		if c.refused(); d.Failure == nil {
			c.overruns = c.overruns[1:]
		}
	})
}

// unserved reports whether ranks use an MPI in which they do not find each other:
// they would end with 0 and wrong results. One such rank among several is allowed,
// as it may run a program of its own.
func (c *conductor) unserved() bool { return len(c.alien) >= min(2, c.j.Spec.Ranks) }

// verdict ends the job, or proposes a recovery. A killed rank or a vanished pod is
// taken for the cause of all other ends, even of those reported first: the programs
// of its peers find a connection broken, and abort. A pod never kills ranks because
// another one failed.
func (c *conductor) verdict() {
	lost := slices.Clone(c.gone)
	killed := len(c.gone) > 0
	for _, r := range c.bad {
		killed = killed || c.killed(c.exits[r])
		if p := c.podOf(r); !slices.Contains(lost, p) {
			lost = append(lost, p)
		}
	}
	slices.Sort(lost)
	safe := c.j.Newest() != nil && c.j.Spec.OnFailure != job.OnFailureAbort
	text := c.lossText()
	switch {
	case killed && (safe || c.j.StartsAgainIfKilled()):
		c.redo(scheduler.Recover{Pods: lost, Why: scheduler.WhyKilled, Cause: text})
	case !killed && safe && c.j.Crashes < c.j.Spec.CrashRetries:
		c.redo(scheduler.Recover{Pods: lost, Why: scheduler.WhyCrash, Cause: text})
	case len(c.bad) > 0:
		c.finish(scheduler.End{Code: c.exits[c.bad[0]].Status(), Reason: text, Own: !killed})
	default:
		c.finish(scheduler.End{Code: job.ExitNoNodes, Reason: text})
	}
}

// killed reports whether a rank was killed from outside. A launcher exits with the status of the killed
// process, but a script chooses its own.
func (c *conductor) killed(x job.Exit) bool {
	return x.Signal == int(syscall.SIGKILL) || c.j.Spec.Launcher != "" && c.j.Spec.Script == nil && x.Code == 128+int(syscall.SIGKILL)
}

func (c *conductor) podOf(r job.Rank) job.PodIndex {
	for _, p := range c.j.Pods {
		if slices.Contains(p.Ranks, r) {
			return p.Index
		}
	}
	return 0
}

// lossText says what ended, for people.
func (c *conductor) lossText() string {
	if len(c.bad) == 0 {
		return fmt.Sprintf("the %s of %s ended: %s", c.j.Label().Either("pod", "processes"), c.podText(c.gone[0]), c.goneWhy)
	}
	if c.why != "" {
		return c.why
	}
	r := c.bad[0]
	x := c.exits[r]
	on := c.j.Pods[c.podOf(r)].Node
	more := ""
	if n := len(c.bad) - 1; n > 0 {
		more = fmt.Sprintf(" (and %d more ranks)", n)
	}
	if c.j.Spec.Launcher != "" && r == 0 { // the launcher has already reported what happened to the ranks
		return fmt.Sprintf("%s on %s exited with status %d", filepath.Base(c.j.Spec.Argv[0]), on, x.Status())
	}
	if x.Signal != 0 {
		return fmt.Sprintf("rank %d on %s was ended by signal %d (%s)%s", r, on, x.Signal, syscall.Signal(x.Signal), more)
	}
	return fmt.Sprintf("rank %d on %s exited with status %d%s", r, on, x.Code, more)
}
