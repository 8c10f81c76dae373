package planner

import (
	"testing"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/job"
)

func TestPromisesHoldForEveryFile(t *testing.T) {
	for bits := range 3 << 6 {
		bit := func(n int) bool { return bits>>n&1 != 0 }
		for others := filever.Unknown; others <= filever.Gone; others++ {
			f := File{Written: bit(0), Sole: bit(1), Saved: bit(2), Others: others, Stopped: bit(3), Tolerated: bit(4), AtRisk: bit(5), Open: Open(bits >> 6)}
			for _, on := range []job.OnConflict{job.ConflictLeave, job.ConflictRefuse, job.ConflictKeep, job.ConflictSetAside} {
				d := Decide(f, on)
				back, named, shared := d.Action == RollBack, d.Action == NameShared || d.Action == NameUnsaved, others != filever.Same
				for fault, found := range map[string]bool{
					"doubtful data is discarded":         back && d.Writer == aside.Job && !f.Sole,
					"the work of others is undone":       back && shared && (on != job.ConflictSetAside || d.Writer != aside.Overruled),
					"the job's change stays unnamed":     f.Written && !back && !named,
					"unsaved contents count as restored": back && !f.Saved,
					"a false alarm":                      !shared && f.Saved && (named || f.Conflicts()),
					"the job overwrites the only copy":   shared && others != filever.Gone && (f.Written || f.AtRisk) && !back && !d.Copy,
				} {
					if found {
						t.Errorf("%s: %+v with %q gives %+v", fault, f, on, d)
					}
				}
			}
		}
	}
}

// The rows of "Other writers" in docs/files.md.
func TestRestartIsRefused(t *testing.T) {
	type refused struct{ attended, unattended bool }
	for f, want := range map[File]refused{
		{Written: true, Others: filever.Same}:                      {},
		{Others: filever.Changed}:                                  {},
		{Others: filever.Changed, Stopped: true}:                   {},
		{Others: filever.Gone, Stopped: true}:                      {},
		{Written: true, Others: filever.Appended}:                  {attended: true},
		{Written: true, Others: filever.Gone}:                      {attended: true},
		{Open: WriteOnly, Others: filever.Appended, Stopped: true}: {},
		{Open: WriteOnly, Others: filever.Changed, Stopped: true}:  {attended: true},
		{Open: WriteOnly, Others: filever.Changed, Written: true}:  {attended: true},
		{Open: WriteOnly, Others: filever.Gone, Stopped: true}:     {true, true},
		{Open: ReadWrite, Others: filever.Unknown, Stopped: true}:  {true, true},
		{Open: ReadWrite, Others: filever.Changed, Written: true}:  {true, true},
	} {
		if got := (refused{f.Refuses(false), f.Refuses(true)}); got != want {
			t.Errorf("%+v: got %+v, want %+v", f, got, want)
		}
	}
}
