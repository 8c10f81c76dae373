package netnames

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// Abstract holds the abstract names of a pod's unix sockets in the network of a host. A name that another program has
// gets a substitute, which processes and images do not show. Paths pass unchanged, as do all names if the Abstract is
// nil. Safe for concurrent use.
type Abstract struct {
	claims *Claims
	secret string // keeps others from taking a substitute first

	mu      sync.Mutex        // guards below
	actual  map[string]string // by the names that the pod has bound
	virtual map[string]string // by the substitutes
	pruneAt int               // the size of actual
}

// pruneLeast is the number of names from which those without a socket are forgotten.
const pruneLeast = 256

// NewAbstract returns the names of a pod that has none yet.
func NewAbstract() *Abstract {
	return &Abstract{claims: NewClaims(), secret: rand.Text(), actual: map[string]string{}, virtual: map[string]string{}, pruneAt: pruneLeast}
}

func (a *Abstract) covers(name []byte) bool { return a != nil && len(name) > 0 && name[0] == 0 }

func (a *Abstract) substitute(name string) string {
	return fmt.Sprintf("\x00lam-%.16x", sha256.Sum256([]byte(a.secret+name)))
}

// Bind is kernel.Sys.UnixBind. It fails with EADDRINUSE only for a name that the pod has bound before.
func (a *Abstract) Bind(sys *kernel.Sys, fd int, name []byte) error {
	if !a.covers(name) {
		return sys.UnixBind(fd, name)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.prune()
	wanted := string(name)
	if actual, known := a.actual[wanted]; known {
		return sys.UnixBind(fd, []byte(actual))
	}
	if a.claims.Take(wanted) {
		err := sys.UnixBind(fd, name)
		if err == nil {
			a.actual[wanted] = wanted
			return nil
		}
		if a.claims.Release(wanted); !errors.Is(err, unix.EADDRINUSE) {
			return err
		}
	}
	other := a.substitute(wanted)
	err := sys.UnixBind(fd, []byte(other))
	if err == nil {
		a.actual[wanted], a.virtual[other] = other, wanted
	}
	return err
}

// Actual returns where a name leads: to the pod's own socket or else to a server of the host, but never to another pod.
func (a *Abstract) Actual(name []byte) []byte {
	if !a.covers(name) {
		return name
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if actual, known := a.actual[string(name)]; known {
		return []byte(actual)
	}
	if a.claims.OfAnother(string(name)) {
		return []byte(a.substitute(string(name)))
	}
	return name
}

// Virtual is the reverse of Actual.
func (a *Abstract) Virtual(name []byte) []byte {
	if !a.covers(name) {
		return name
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if virtual, known := a.virtual[string(name)]; known {
		return []byte(virtual)
	}
	return name
}

// prune bounds the claims of a program that makes up names without end. Substitutes stay, as connections keep the name of
// a listener that is closed. Precondition: mu is held.
func (a *Abstract) prune() {
	if len(a.actual) < a.pruneAt {
		return
	}
	for name, actual := range a.actual {
		if name == actual && isFree(name) {
			a.claims.Release(name)
			delete(a.actual, name)
		}
	}
	a.pruneAt = pruneLeast + 2*len(a.actual)
}

func isFree(name string) bool {
	var sys *kernel.Sys
	for _, kind := range []int{unix.SOCK_STREAM, unix.SOCK_DGRAM, unix.SOCK_SEQPACKET} { // each has names of its own
		fd, err := sys.NewSocket(unix.AF_UNIX, kind)
		if err != nil || errors.Join(sys.UnixBind(fd, []byte(name)), sys.Close(fd)) != nil {
			return false
		}
	}
	return true
}
