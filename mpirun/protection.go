package mpirun

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// tellProtection says on stderr when and why the job lacks the protection that it was
// promised, when it has it again, and which spares do not fit. It follows the state of
// the job, not events, so a client that comes late or was cut off says so, too.
func (s *session) tellProtection(ctx context.Context) {
	exposed := exposure{id: s.label()}
	known := control.Protection{}
	for past := s.late; ; {
		p, err := s.client.Protection(ctx, s.id, known)
		if err == nil {
			s.tellRecoveries(p.Reports, past)
			past = false
		}
		switch {
		case ctx.Err() != nil, p.Ended, apierror.CodeOf(err) == apierror.NoSuch:
			return
		case err != nil: // the client reports a cluster that does not answer
			if !wait.Sleep(ctx, askAgain) {
				return
			}
			continue
		}
		if p.Silent != known.Silent {
			s.note(silentText(s.label(), known.Silent, p.Silent))
		}
		if p.SharedNodes != known.SharedNodes {
			s.note(sharedText(s.label(), p.SharedNodes))
		}
		if p.YieldsTo != known.YieldsTo {
			s.note(yieldText(s.label(), p))
		}
		known = p
		s.tellWarnings(p.Warnings)
		if text := exposed.outside(p.Outside); text != "" {
			s.note(text)
		}
		for _, text := range exposed.stay(p.Stay) {
			s.note(text)
		}
		for _, text := range exposed.misfits(p.Unfit) {
			s.note(text)
		}
		if text := exposed.pace(p.Pace); text != "" {
			s.note(text)
		}
		if text := exposed.stranded(p.Stranded); text != "" {
			s.note(text)
		}
		if text := exposed.text(p); text != "" {
			s.note(text)
		}
	}
}

// tellWarnings prints those of all warnings about the job that are new.
func (s *session) tellWarnings(all []string) {
	s.warnMu.Lock()
	defer s.warnMu.Unlock()
	for ; s.warned < len(all); s.warned++ {
		s.note(fmt.Sprintf("job %v: %s", s.label(), all[s.warned]))
	}
}

// tellRecoveries reports losses and recoveries. Of those in the past of a client that came late, it reports
// only one that is still under way.
func (s *session) tellRecoveries(reports []control.RecoveryReport, past bool) {
	for i, r := range reports {
		if !s.quiet && (!past || i == len(reports)-1 && !r.Done) {
			s.note(r.Text)
		}
	}
}

// awaitReports lets the report of a recovery come before the summary of a job that ended right after it.
func (s *session) awaitReports() {
	select {
	case <-s.reported:
	case <-time.After(lastWait):
	}
}

// silentText reports that ranks cannot reach each other, or make no progress, or that this has ended.
func silentText(id job.Label, was, silent string) string {
	switch {
	case silent == "" && strings.Contains(was, "stand still"):
		return fmt.Sprintf("job %v: its ranks go on", id)
	case silent == "":
		return fmt.Sprintf("job %v: its ranks reach each other again", id)
	}
	return fmt.Sprintf("job %v may wait for ever: %s", id, silent)
}

// sharedText reports the nodes where ranks compete for processors, or that they no longer do.
func sharedText(id job.Label, nodes string) string {
	if nodes == "" {
		return fmt.Sprintf("job %v: its ranks share no processors any more", id)
	}
	return fmt.Sprintf("job %v: there is no spare, so ranks share the processors of %s and run slower", id, nodes) + id.Hint(" (--no-spare share)")
}

// yieldText reports that ranks are suspended for an urgent job, or that they no longer are.
func yieldText(id job.Label, p control.Protection) string {
	switch {
	case p.YieldsTo != 0:
		return fmt.Sprintf("job %v stands still until urgent job %v has ended", id, p.YieldsTo)
	case p.Suspended:
		return fmt.Sprintf("job %v has its processors back, and is still suspended", id)
	}
	return fmt.Sprintf("job %v has its processors back, and goes on", id)
}

// askAgain is the pause before a question that was not answered is repeated.
const askAgain = time.Second

// tellSmall says that the cluster is too small for the job to survive a loss. It does
// so only after a checkpoint interval, as that does not matter to a short job.
func (s *session) tellSmall(ctx context.Context, after time.Duration) {
	if wait.Sleep(ctx, after) {
		s.note(fmt.Sprintf("job %v %s if a node dies: it takes %d nodes to agree on the loss of one", s.label(), s.label().Either("ends", "is requeued"), enoughNodes))
	}
}

// exposure remembers what the user was told.
type exposure struct {
	id    job.Label
	told  map[string]bool     // reasons, without their numbers
	unfit []job.Misfit        // already reported
	hosts map[netip.Addr]bool // outside of the job, already reported
	every time.Duration       // checkpoint interval, as last reported
	stays map[string]bool     // directories outside of the job's, and notes on files, already reported
	stuck string              // which ranks cannot leave drained nodes, as last reported
}

// stranded returns the warning that a node will be switched off with ranks on it, "" for
// nothing new.
func (e *exposure) stranded(why string) string {
	if why == "" || why == e.stuck {
		return ""
	}
	e.stuck = why
	return fmt.Sprintf("job %v: one of its nodes is being drained%s, and %s", e.id, e.id.Hint(" (`lam nodes` says which, and when)"), why)
}

// pace returns the warning that the checkpoint interval has grown much, "" for nothing new: the loss of a node
// then costs more work.
func (e *exposure) pace(p job.Pace) string {
	if p.Every < 3*usualInterval || p.Every < 2*e.every {
		return ""
	}
	e.every = p.Every
	return fmt.Sprintf("job %v: a checkpoint costs %v of run time, so there is one every %v (%s%v changes that)",
		e.id, p.Cost(), p.Every, e.id.Either("--ckpt-interval ", "LAM_CKPT_INTERVAL="), usualInterval)
}

// outside returns the warning about connections that a recovery resets, "" for nothing
// new. A host is named once, whatever ranks connect to it later.
func (e *exposure) outside(list []job.Outside) string {
	var ways []string
	for _, o := range list {
		if e.hosts[o.To.Addr()] {
			continue
		}
		if e.hosts == nil {
			e.hosts = map[netip.Addr]bool{}
		}
		e.hosts[o.To.Addr()] = true
		ways = append(ways, fmt.Sprintf("rank %d to %v", o.Rank, o.To))
	}
	if len(ways) == 0 {
		return ""
	}
	return fmt.Sprintf("job %v has connections to the outside, which are reset if a node dies or their rank moves, and what was sent there is not taken back: %s",
		e.id, firstOf(ways))
}

// firstOf lists some words for people, and counts the others.
func firstOf(words []string) string {
	const shown = 4
	if more := len(words) - shown; more > 0 {
		words = append(words[:shown:shown], fmt.Sprintf("%d more", more))
	}
	return strings.Join(words, ", ")
}

// stay returns the warnings about files that a recovery may not roll back. Those outside
// of the job's directories are named once for each directory: a program may make new ones
// all the time.
func (e *exposure) stay(s job.Stay) (lines []string) {
	told := func(what string) bool {
		was := e.stays[what]
		if e.stays == nil {
			e.stays = map[string]bool{}
		}
		e.stays[what] = true
		return was
	}
	var files []string
	for _, f := range s.Outside {
		if !told(filepath.Dir(f)) {
			files = append(files, f)
		}
	}
	if len(files) > 0 {
		lines = append(lines, fmt.Sprintf("job %v changes files that may not be rolled back if a node dies: %s; no journal can be kept there",
			e.id, firstOf(files)))
	}
	for _, n := range s.Notes {
		file, _, _ := strings.Cut(strings.ReplaceAll(n, " (", ": "), ": ") // sizes and reasons change
		if !told(file) {
			lines = append(lines, fmt.Sprintf("job %v: %s", e.id, n))
		}
	}
	return lines
}

// misfits returns the warnings about spares that do not fit, one line for all with the
// same reason. A spare is not named again when only the places of the ranks change.
func (e *exposure) misfits(list []job.Misfit) []string {
	var lines []string
	for _, f := range list {
		var spares []job.NodeID
		for _, o := range list {
			told := slices.ContainsFunc(e.unfit, func(t job.Misfit) bool { return t.Node == o.Node && t.Why == o.Why })
			if o.Why == f.Why && slices.Equal(o.From, f.From) && !told {
				e.unfit, spares = append(e.unfit, o), append(spares, o.Node)
			}
		}
		word := "spare"
		if len(spares) > 1 {
			word = "spares"
		}
		if len(spares) > 0 {
			lines = append(lines, fmt.Sprintf("%s %s cannot take over ranks of job %v from %s: %s",
				word, job.NodeList(spares), e.id, job.NodeList(f.From), f.Why))
		}
	}
	return lines
}

// text returns the warning about p, "" for nothing new. A reason that differs from an
// earlier one only in numbers, such as another rank, is not new; another node is.
func (e *exposure) text(p control.Protection) string {
	if p.Exposed == "" {
		if len(e.told) == 0 {
			return ""
		}
		e.told = nil
		return fmt.Sprintf("job %v is protected: epoch %d is safe", e.id, p.Epoch)
	}
	before := ' ' // of what is kept: digits within a name, such as a node's
	reason := strings.Map(func(r rune) rune {
		if unicode.IsDigit(r) && !unicode.IsLetter(before) && !unicode.IsDigit(before) && before != '-' {
			return -1
		}
		before = r
		return r
	}, p.Exposed)
	if e.told[reason] {
		return ""
	}
	if e.told == nil {
		e.told = map[string]bool{}
	}
	e.told[reason] = true
	if p.Epoch == 0 {
		return fmt.Sprintf("job %v is not protected against the loss of a node: %s", e.id, p.Exposed)
	}
	return fmt.Sprintf("job %v has had no checkpoint since epoch %d: %s", e.id, p.Epoch, p.Exposed)
}
