package api

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// protection answers once the job's protection differs from what the caller knows, or after
// control.ProtectionRound. Apart from known, a field counts only if the caller has sent its parameter.
func (a *API) protection(r *http.Request) (any, error) {
	q := r.URL.Query()
	over := time.After(control.ProtectionRound)
	for late := false; ; {
		st, j, err := a.find(r)
		if err != nil {
			return nil, err
		}
		p := control.Protection{Exposed: j.Exposed(), Epoch: jobView(st, j).Epoch, Ended: j.State.Final(), Unfit: st.Misfits(j), Silent: silent(j), Outside: outside(j), Stay: stay(j), Stranded: st.Stranded(j), YieldsTo: j.YieldsTo, Suspended: j.Suspended}
		if j.Pace != nil {
			p.Pace = *j.Pace
		}
		p.SharedNodes, p.Warnings, p.JournalLoss = job.NodeList(st.SharedNodes(j)), j.Warnings, j.JournalLoss
		if after, err := strconv.ParseUint(q.Get("reported"), 10, 64); err == nil { // else the client wants none
			p.Reports, p.Reported = recoveryReports(st.Events, j.Label(), after)
		}
		news := p.Exposed != q.Get("known") || len(p.Reports) > 0
		for name, now := range map[string]string{"unfit": p.UnfitNodes(), "silent": p.Silent, "shared": p.SharedNodes, "outside": p.OutsideHosts(), "every": p.Pace.Every.String(), "stay": p.StayMark(), "stranded": p.Stranded, "yields": p.YieldsTo.String(), "warnings": strconv.Itoa(len(p.Warnings)), "loss": p.LossMark()} {
			news = news || q.Has(name) && now != q.Get(name)
		}
		if news || p.Ended || late {
			return p, nil
		}
		select {
		case <-a.cfg.Changed(st.Index):
		case <-over:
			late = true
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
	}
}

// silent says why ranks may wait for ever, "" when they do not.
func silent(j *scheduler.Job) string {
	if j.Shared != nil && j.Shared.Silent != "" {
		return j.Shared.Silent
	}
	return j.Silent
}

// alone reports which node has the only copy of an image, "" if there is none.
func alone(j *scheduler.Job) string {
	e := j.Newest()
	if e == nil || j.State.Final() {
		return ""
	}
	for _, im := range e.Images {
		if nodes := slices.DeleteFunc(slices.Clone(im.Holders), job.NodeID.Shared); len(nodes) == 1 {
			return fmt.Sprintf("%s alone has an image of epoch %d", nodes[0], e.Epoch)
		}
	}
	return ""
}

// outside lists the connections that a return to the newest epoch resets: the first of each
// host.
func outside(j *scheduler.Job) []job.Outside {
	e := j.Newest()
	if e == nil {
		return nil
	}
	var all []job.Outside
	for _, im := range e.Images {
		all = append(all, im.Written.Outside...)
	}
	slices.SortFunc(all, func(a, b job.Outside) int {
		return cmp.Or(a.To.Addr().Compare(b.To.Addr()), cmp.Compare(a.Rank, b.Rank), a.To.Compare(b.To))
	})
	return slices.CompactFunc(all, func(a, b job.Outside) bool { return a.To.Addr() == b.To.Addr() })
}

// stay lists the files that a return to the newest epoch leaves as they are, each once; the
// files that an earlier return should not have left; and the callbacks that failed.
func stay(j *scheduler.Job) job.Stay {
	var all job.Stay
	if e := j.Newest(); e != nil {
		for _, im := range e.Images {
			all.Outside = append(all.Outside, im.Written.Stay.Outside...)
			all.Notes = append(all.Notes, im.Written.Stay.Notes...)
		}
	}
	for _, n := range j.Notes {
		if n.Kind.Severity() >= job.NoteDirectory.Severity() || n.Kind == job.NoteCallback {
			all.Notes = append(all.Notes, n.Text)
		}
	}
	slices.Sort(all.Outside)
	slices.Sort(all.Notes)
	return job.Stay{Outside: slices.Compact(all.Outside), Notes: slices.Compact(all.Notes)}
}

// shownNotes is how many notes of a kind are printed at the end of a job.
const shownNotes = 5

// failedCallbacks returns the texts of a job's notes on callbacks.
func failedCallbacks(j *scheduler.Job) []string {
	return job.Texts(slices.DeleteFunc(slices.Clone(j.Notes), func(n job.Note) bool { return n.Kind != job.NoteCallback }))
}

// heading returns the kind under whose headline a note is printed.
func heading(k job.NoteKind) job.NoteKind {
	switch {
	case k == job.NoteOverwritten:
		return job.NoteFile
	case k.Severity() == job.NoteKind("").Severity():
		return ""
	}
	return k
}

// notesText formats, for the user, what the recoveries of a job could not put back: a
// headline for each kind, the worst first, and the remedy.
func notesText(j *scheduler.Job) []string {
	var out []string
	for _, k := range []struct {
		kind job.NoteKind
		head string
	}{
		{"", "a recovery did not put everything back"}, // kinds of another release
		{job.NoteOverrun, "the result may be wrong, as ranks that were replaced ran on for a moment; check their files"},
		{job.NoteState, "the result may be wrong, as these processes are not as they were at the checkpoint"},
		{job.NoteDirectory, "the result may be wrong, as a recovery rolled the ranks back but not their files"},
		{job.NoteOutput, "output was lost or repeated"},
		{job.NoteFile, "these files may not be those of an undisturbed run, as a recovery did not put them back"},
		{job.NoteCallback, "the result may be wrong, as callbacks of the program failed after a checkpoint or a recovery"},
		{job.NoteAttribute, "a recovery did not put these attributes back, which does not change results"},
		{job.NoteInfo, "notes on recoveries, which do not change results"},
	} {
		var lines []string
		overwritten := false
		for _, n := range j.Notes {
			if heading(n.Kind) == k.kind {
				lines = append(lines, "  "+n.Text)
				overwritten = overwritten || n.Kind == job.NoteOverwritten
			}
		}
		if len(lines) == 0 {
			continue
		}
		if more := len(lines) - shownNotes; more > 0 {
			lines = append(lines[:shownNotes], fmt.Sprintf("  and %d more", more)+j.Label().Hint(": lam job %v", j.ID))
		}
		if overwritten && j.Spec.Files != string(job.FilesUndo) {
			lines = append(lines, "  with "+j.Label().Either("--files undo", "LAM_FILES=undo")+", all files in the job's directories go back with it")
		}
		out = append(append(out, fmt.Sprintf("job %v (%s): %s:", j.Label(), j.Spec.Name, k.head)), lines...)
	}
	return out
}
