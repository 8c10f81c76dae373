package intercept

import (
	"net/netip"
)

// TakeFD returns our duplicate of one of the caller's descriptors. Close it before the call ends: the caller may then
// close its own.
//
// Expected errors: EBADF, EMFILE; errors.ErrUnsupported, on some kernels, if the caller has a filter of its own.
func (c *Call) TakeFD(number int) (int, error) { return c.layer.backend.takeFD(c, number) }

// GiveFD ends the call with a new descriptor of the caller, the lowest that is free, and closes fd.
//
// Precondition: Commit.
func (c *Call) GiveFD(fd int, cloexec bool) { c.layer.backend.giveFD(c, fd, cloexec) }

// Opening describes a call that opens a file or socket, whose descriptor is to have a number that filters know. Its
// functions must use the Call that they get, which may be a repetition.
type Opening struct {
	First, Last int // the numbers
	CloseOnExec bool
	// Substitutes says that Open returns another file than the call would.
	Substitutes bool
	// Open makes the call in init, unless the caller is made to. Free then chooses the number, or returns -1.
	Open func() (int, error)
	Free func(*Call) int
	// Made, unless nil, follows the call whether or not it has succeeded.
	Made func()
	// Missed, unless nil, is told if the caller gets another number. Process pid has the file under fd.
	Missed func(c *Call, pid, fd int)
}

// OpenInRange makes a call and ends it. It returns false if the call has failed, and still has to be ended.
//
// Precondition: Commit.
func (c *Call) OpenInRange(o Opening) bool { return c.layer.backend.openInRange(c, o) }

// Redirect makes a bind(2) or connect(2) with another internet address of its family, and ends the call.
func (c *Call) Redirect(family int, to netip.AddrPort) { c.layer.backend.redirect(c, family, to) }
