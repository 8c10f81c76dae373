// Package fdkind has one file for each kind of open file description: how it is recognised, captured,
// reused by a rollback, recreated, reset and verified. Package pause/internal/fdtable calls the kinds
// with an [Inventory] of live descriptors, package process with a [Restorer].
//
// To add a kind, write a file with its [Kind], list that in [All], and give image.Description a field
// for its state.
package fdkind

import (
	"cmp"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/devices"
)

// Kind is all that the engine knows about one kind of open file description. Every function may be nil.
type Kind struct {
	Name    image.FDKind
	Variant image.FDKind // a second name that images use for it
	Format  uint32       // the S_IFMT bits of its files, if they are always the same
	Link    string       // of an anonymous inode: its name in /proc/PID/fd, by which it is recognised

	Supplied bool // a restart gets it from its caller
	Foreign  bool // its state is somebody else's: it is neither reset nor verified

	// Survey looks at all descriptors before any is matched.
	Survey func(t *Inventory) error
	// Match reports whether o is of this kind. It may refine o.ID, and refuse o.
	Match func(t *Inventory, o *Descriptor) (bool, error)
	// MatchSocket is Match for the sockets that no Match has taken.
	MatchSocket func(t *Inventory, o *Descriptor, s Socket) (bool, error)
	// Check finds obstacles before the checkpoint opens any file.
	Check func(t *Inventory, d *Description) error
	// Capture fills in d.Description, or refuses it. o is its first holder.
	Capture func(t *Inventory, d *Description, o *Descriptor) error
	// Object names the object that has to keep the contents of a captured description, if any.
	Object func(d *Description, o *Descriptor) (kind image.ObjectKind, name string)

	// CheckRollback lists the obstacles to a rollback in place, before anything is changed.
	CheckRollback func(e *Epoch) ([]string, error)
	// Reusable reports whether the live descriptor o can be reset to the state want. Nil: never.
	Reusable func(t *Inventory, want *image.Description, o *Descriptor) bool
	// Regroup corrects a plan for descriptions that depend on each other.
	Regroup func(pl *Plan)

	// Named reports whether d is recreated by opening d.Path, one of the job's files.
	Named func(d *image.Description) bool
	// Paths lists the names in the file tree that a captured description depends on.
	Paths func(d *image.Description) []string
	// Placeholder adapts d to a trial restore in an empty file tree, and returns the file that has to be there, if any.
	Placeholder func(d *image.Description) (f *image.MappedFile, format uint32)
	// Late reports whether a restart can only create d once there are processes.
	Late func(d *image.Description) bool
	// Create makes one description, CreateGroup one together with its other ends, and CreateAll all
	// that are missing, after the other kinds. A kind has at most one of the three.
	Create      func(x *Restorer, d *image.Description) (fd int, err error)
	CreateGroup func(x *Restorer, id int) error
	CreateAll   func(x *Restorer) error
	// Reset puts the state of a new or reused description back, except for its flags and locks.
	Reset func(x *Restorer, d *image.Description, fd int) error
	// ResetAll runs after every Reset.
	ResetAll func(x *Restorer) error
	// Verify compares what can be read without changing it.
	Verify func(c *Comparison)
}

// All lists the kinds. A descriptor is of the first that matches.
var All = []*Kind{
	&externalKind, &ptyKind, &memfdKind, &queueKind, &deletedKind, &namespaceKind, &fileKind,
	&pipeKind, &fifoKind, &deviceKind, &ttyKind, &tcpKind, &unixKind, &udpKind, &netlinkKind, &rawKind,
	&eventfdKind, &epollKind, &timerfdKind, &signalfdKind, &inotifyKind, &pidfdKind,
}

// Of returns the kind of d. An unknown one has no functions.
func Of(d *image.Description) *Kind {
	for _, k := range All {
		if d.Kind != "" && (k.Name == d.Kind || k.Variant == d.Kind) {
			return k
		}
	}
	return &Kind{}
}

// IsNamed asks Kind.Named.
func IsNamed(d *image.Description) bool { return Of(d).Named != nil && Of(d).Named(d) }

// IsLate asks Kind.Late. Containers, too, exist only once there are processes.
func IsLate(d *image.Description) bool { return d.Container != 0 || Of(d).Late != nil && Of(d).Late(d) }

// Socket is our duplicate of a socket, and the arguments that socket(2) had.
type Socket struct{ FD, Domain, Type, Protocol int }

// Identify sets o.ID, or refuses a descriptor that is of no kind.
func (t *Inventory) Identify(o *Descriptor) error {
	o.ID = Identity{FileKey: o.Key(), mode: o.Info.Flags & (unix.O_ACCMODE | unix.O_PATH)}
	err := o.match(func(k *Kind) (bool, error) {
		if k.Match != nil && (k.Format == 0 || k.Format == o.Format()) {
			return k.Match(t, o)
		}
		return o.Format() == 0 && k.Link == o.Link, nil
	})
	switch {
	case err != nil || o.ID.kind != "":
	case o.Format() == unix.S_IFSOCK:
		return o.withDup(func(fd int) error { return t.identifySocket(o, fd) })
	case devices.Refusal(o.Link) != "":
		t.Refuse(o, "%s", devices.Refusal(o.Link))
	case o.Format() == unix.S_IFCHR:
		refuseDevice(t, o)
	case o.Format() == 0:
		t.Refuse(o, "this kind of descriptor is not supported")
	default:
		t.Refuse(o, "this kind of file is not supported")
	}
	return err
}

func (t *Inventory) identifySocket(o *Descriptor, fd int) error {
	domain, err := t.Sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	protocol, err2 := t.Sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	typ, err3 := t.Sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	if err := cmp.Or(err, err2, err3); err != nil {
		return err
	}
	before := len(t.Obstacles)
	err = o.match(func(k *Kind) (bool, error) {
		if k.MatchSocket == nil {
			return false, nil
		}
		return k.MatchSocket(t, o, Socket{fd, domain, typ, protocol})
	})
	if o.ID.kind == "" && len(t.Obstacles) == before {
		t.Refuse(o, "this kind of socket is not supported")
	}
	return err
}

// match gives o the first kind that accepts it. The kind may have chosen its Variant.
func (o *Descriptor) match(accepts func(k *Kind) (bool, error)) error {
	for _, k := range All {
		if ok, err := accepts(k); ok || err != nil {
			o.ID.kind = cmp.Or(o.ID.kind, k.Name)
			return err
		}
	}
	return nil
}

// during says in what an error, if any, occurred.
func during(what string, err error) error {
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}
