package intercept

import (
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// backend is how calls reach the workers. As a Handler it takes the calls that its tracer has to know of.
type backend interface {
	Handler
	// omits reports whether filters do without a rule.
	omits(r Rule) bool
	// start starts the tracer, and has the rules hold for the starter's processes.
	start(rules []Rule) error
	// prepareProcess is Layer.Interception.
	prepareProcess() (first []unix.SockFilter, attach func(pid int) error)
	// next waits for a call.
	next(c *kernel.Announced) (*listener, error)
	// hasCalls reports whether next would not wait. Only the worker whose turn it is asks.
	hasCalls() bool

	// heirs lists the processes that may still make calls, or returns nil if one cannot get a further filter.
	heirs() []process
	// actionFor returns how a filter that watches some numbers announces its calls; false if there are too many such filters.
	actionFor(n numbers) (uint32, bool)
	// swap prepares for new filters, while no process runs. It returns false if nothing has changed.
	swap(base []Rule) (bool, error)
	// take receives from the new filters. theirs has the descriptors of their listeners, by pid.
	take(next *filters, theirs map[int]int) error

	// The rest implements the methods of Call with these names.
	takeFD(c *Call, number int) (int, error)
	giveFD(c *Call, fd int, cloexec bool)
	openInRange(c *Call, o Opening) bool
	redirect(c *Call, family int, to netip.AddrPort)
	continueAndAmend(c *Call, amend func(result int))
	mustYield(c *Call) bool
	yield(c *Call, result unix.Errno)
	awaitInput(c *Call, number int, limit time.Duration, expired unix.Errno) bool
}

// answerer ends calls. It is a kernel.Announcer or sigtrace.Calls. Safe for concurrent use.
type answerer interface {
	GoOn(id uint64) error
	Answer(id uint64, val int64, errno unix.Errno) error
	Waits(id uint64) bool
	Interruptible() bool
}

// listener has the calls of the processes that share a filter.
type listener struct {
	answerer
	seccomp *kernel.Announcer // nil if a tracer intercepts the calls
	numbers numbers
}
