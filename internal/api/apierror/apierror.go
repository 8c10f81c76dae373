// Package apierror is the one vocabulary of errors that cross from one process
// of lampause to another: between the command line and lamd, between daemons,
// between a daemon and the supervisors of its pods, and from the scheduler to
// all of them.
//
// An Error has a Code, on which programs rely: it determines whether the request may be repeated, the exit
// status that a command should end with, and the HTTP status. Its Text is for people and never compared. A
// request that fails with a code unknown to the receiver must not be repeated.
//
//	apierror.Write(w, apierror.New(apierror.NoSuch, "no job %d", id))  // a server
//	return apierror.Read(resp)                                         // its client
//	if apierror.CodeOf(err) == apierror.NoSuch { ... }                 // the caller
package apierror

import (
	"errors"
	"fmt"
	"net/http"
	"syscall"

	"github.com/lampause/lampause/job"
)

// Code classes an error by what the caller can do about it.
type Code string

// The codes. What each of them implies is in Code.class.
const (
	Malformed   Code = "bad"         // the request makes no sense
	Forbidden   Code = "forbidden"   // the caller may not ask for this
	NoSuch      Code = "no-such"     // the job, node, pod or epoch is not known there
	Stale       Code = "stale"       // the request is of an older boot, incarnation, attempt or offset
	Refused     Code = "refused"     // nothing was changed, for a reason that only the text tells
	Busy        Code = "busy"        // the job or node is in a state that does not allow it
	NoRoom      Code = "no-room"     // there are not enough nodes or slots
	NoSpace     Code = "no-space"    // a disk is full, or a quota used up
	NotNow      Code = "not-now"     // nothing was changed; trying again soon may succeed
	Ended       Code = "ended"       // it existed and has ended
	StaleBoot   Code = "stale-boot"  // that boot of the node was declared dead; the error says from which on it may join
	Impossible  Code = "impossible"  // it was tried and cannot be done; all is as it was
	NoCopy      Code = "no-copy"     // every node that should have an image was asked, and none has it intact
	Internal    Code = "internal"    // a fault of lampause, or an error without a class
	Unavailable Code = "unavailable" // no answer, or none that can be given yet: the outcome is not known
)

// class is what a code implies.
type class struct {
	status int    // HTTP; FromStatus returns the first code in codes that has it
	again  bool   // the request may be repeated
	exit   int    // of the command, unless the error names another
	text   string // for people, when the error has none
}

// codes lists all codes.
func codes() []Code {
	return []Code{
		Malformed, Forbidden, NoSuch, Stale, Refused, Busy, NoRoom, NoSpace, NotNow, Ended, StaleBoot, Impossible, NoCopy, Internal, Unavailable,
	}
}

func (c Code) class() class {
	switch c {
	case Malformed:
		return class{http.StatusBadRequest, false, job.ExitUsage, "the request is malformed"}
	case Forbidden:
		return class{http.StatusForbidden, false, job.ExitPermission, "not permitted"}
	case NoSuch:
		return class{http.StatusNotFound, false, job.ExitUsage, "not known there"}
	case Stale:
		return class{http.StatusConflict, false, job.ExitInternal, "the request comes too late"}
	case Refused:
		return class{http.StatusConflict, false, job.ExitInternal, "refused"}
	case Busy:
		return class{http.StatusConflict, false, job.ExitUsage, "not possible in this state"}
	case NoRoom:
		return class{http.StatusConflict, false, job.ExitNoNodes, "not enough nodes or slots"}
	case NoSpace:
		return class{http.StatusInsufficientStorage, false, job.ExitInternal, "no space left"}
	case NotNow:
		return class{http.StatusConflict, true, job.ExitInternal, "not possible at the moment"}
	case Ended:
		return class{http.StatusGone, false, job.ExitUsage, "it has ended"}
	case StaleBoot:
		return class{http.StatusPreconditionFailed, false, job.ExitConfig, "this boot of the node was declared dead"}
	case Impossible:
		return class{http.StatusUnprocessableEntity, false, job.ExitInternal, "cannot be done"}
	case NoCopy:
		return class{http.StatusUnprocessableEntity, false, job.ExitNoNodes, "no node has the image intact"}
	case Unavailable:
		return class{http.StatusServiceUnavailable, true, job.ExitNoNodes, "no answer"}
	case Internal:
	}
	return class{http.StatusInternalServerError, false, job.ExitInternal, "internal error"}
}

// Repeatable reports whether a request that failed with this code may be sent again: it changed nothing, or
// does no harm when it is carried out twice. An unknown code is not repeatable.
func (c Code) Repeatable() bool { return c.class().again }

// Error is why a request was not carried out, as it travels.
type Error struct {
	Code Code   `json:"code,omitempty"`
	Text string `json:"error"`          // one line for people
	Exit int    `json:"exit"`           // exit status that the command should end with; 0: that of Code
	Tell bool   `json:"tell,omitempty"` // a client that waits for this to pass prints Text at once

	Boot job.Boot `json:"boot,omitempty"` // of StaleBoot: the lowest boot that may join

	Cause error `json:"-"` // stays in this process
}

// New makes an error with the exit status of its code. errors.Is and errors.As find
// what the format wraps with %w, until the error leaves the process.
func New(code Code, format string, args ...any) *Error {
	err := fmt.Errorf(format, args...)
	return &Error{Code: code, Text: err.Error(), Exit: code.class().exit, Cause: err}
}

// WithExit returns e with another exit status than that of its code.
func (e *Error) WithExit(exit int) *Error {
	f := *e
	f.Exit = exit
	return &f
}

// Error implements error.
func (e *Error) Error() string {
	if e.Text == "" {
		return e.Code.class().text
	}
	return e.Text
}

// Unwrap returns what caused e, if that was in this process.
func (e *Error) Unwrap() error { return e.Cause }

// ExitCode returns the exit status that a command should end with.
func (e *Error) ExitCode() int {
	if e.Exit != 0 {
		return e.Exit
	}
	return e.Code.class().exit
}

// Repeatable reports whether the request may be sent again.
func (e *Error) Repeatable() bool { return e.Code.Repeatable() }

// Final returns e as an error that must not be repeated, for a caller whose request
// was already repeated for as long as that made sense.
func (e *Error) Final() *Error {
	if !e.Repeatable() {
		return e
	}
	f := *e
	f.Code = Impossible
	return &f
}

// CodeOf returns the code of the first Error in err's chain, "" when there is none,
// for example because nobody answered.
func CodeOf(err error) Code {
	var e *Error
	if errors.As(err, &e) {
		return e.Code
	}
	return ""
}

// FullDisk reports whether err says that a disk is full or a quota used up, here or
// in the process that answered.
func FullDisk(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || CodeOf(err) == NoSpace
}

// ExitCode returns the exit status that a command should end with after err: 0
// for nil, that of the outermost error with a method ExitCode, else
// job.ExitInternal.
func ExitCode(err error) int {
	var coded interface{ ExitCode() int }
	switch {
	case err == nil:
		return 0
	case errors.As(err, &coded):
		return coded.ExitCode()
	}
	return job.ExitInternal
}
