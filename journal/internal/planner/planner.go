// Package planner decides what a rollback does to a file. The journal of an epoch, the log of outside files and the
// scratch files of an image each describe theirs as a [File]; aside.Store.Apply carries the decision out.
package planner

import (
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/job"
)

// File is what is known of a file since the epoch.
type File struct {
	Written bool // the job may have changed it
	Sole    bool // all that a rollback discards counts as the job's
	Saved   bool // the changes can be undone, also those of others

	Open Open // at the epoch

	// Others is what somebody else has done to it: Same if there is no evidence of another writer.
	Others    filever.Verdict
	Stopped   bool // they may have done so after the job had stopped
	Tolerated bool // that is no conflict, as for a log of several jobs
	AtRisk    bool // the resumed job is known to write over it
}

// Open says how the job has a file open for writing.
type Open int

// The values of Open.
const (
	Closed    Open = iota
	WriteOnly      // output, on which the job's work does not depend
	ReadWrite
)

// Conflicts reports whether the user's choice applies to a file. What others did beside the running job, to a file that it
// did not change, an undisturbed run would have met as well. So it would changes to a closed file while the job was
// stopped, and lines that were added to a log.
func (f File) Conflicts() bool {
	return f.Others != filever.Same && !f.Tolerated && (f.Written || f.Open != Closed && f.Stopped && f.Others != filever.Appended)
}

// Refuses reports whether a restart needs the user's choice. An unattended one goes on as a recovery does, unless the job
// would read other contents through its descriptor, or has no file for it.
func (f File) Refuses(unattended bool) bool {
	return f.Conflicts() && (!unattended || f.Open == ReadWrite || f.Open == WriteOnly && f.Others == filever.Gone)
}

// Action is what happens to a file.
type Action int

// The actions. All but the first leave the file as it is.
const (
	RollBack    Action = iota
	Ignore             // there is nothing to say
	Accept             // only others have changed it; the user is told
	NameShared         // both have; this and the next are findings, which turn exit status 0 into 70
	NameUnsaved        // it should be rolled back, and cannot be
)

// Decision is the result of Decide.
type Decision struct {
	Action Action
	Writer aside.Writer // of what a RollBack discards
	Copy   bool         // a file that stays is also set aside, as the resumed job may overwrite it
}

// Decide applies the user's choice to a file. job.ConflictRefuse is for callers that have asked File.Refuses.
func Decide(f File, on job.OnConflict) Decision {
	if f.Others == filever.Same {
		return withoutOthers(f)
	}
	overruled := on == job.ConflictSetAside && f.Conflicts()
	if overruled && f.Saved {
		return Decision{Action: RollBack, Writer: aside.Overruled}
	}
	chosen := IsChoice(on) && f.Conflicts()
	d := Decision{Action: Accept, Writer: aside.Other, Copy: f.Others != filever.Gone && (f.Written || f.AtRisk || chosen)}
	switch {
	case f.Written:
		d.Action = NameShared
	case overruled:
		d.Action = NameUnsaved
	case f.Others == filever.Appended:
		d.Action = Ignore
	}
	return d
}

// IsChoice reports whether the user has said what is to become of changed files.
func IsChoice(on job.OnConflict) bool { return on == job.ConflictKeep || on == job.ConflictSetAside }

func withoutOthers(f File) Decision {
	switch {
	case !f.Written:
		return Decision{Action: Ignore}
	case !f.Saved:
		return Decision{Action: NameUnsaved}
	case f.Sole:
		return Decision{Action: RollBack, Writer: aside.Job}
	}
	return Decision{Action: RollBack, Writer: aside.Unknown}
}
