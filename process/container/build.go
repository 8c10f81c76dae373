package container

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// atCwd is AT_FDCWD as the argument of an injected call.
const atCwd = ^uint64(-unix.AT_FDCWD - 1)

// Member is a new process that has one thread, and has not executed its program yet.
type Member struct {
	Image  *image.Process
	Frozen *ptrace.Frozen
}

// Builder rebuilds the containers of a valid image.
type Builder struct {
	Containers []image.Container
	Members    []Member         // all processes of the image
	FD         func(id int) int // our descriptor of a description

	servers []int
}

// Build creates the containers and moves the members into them, with all capabilities there.
//
// Expected errors: image.ErrMismatch if this node lacks a source; those of ptrace.Batch.Run.
func (b *Builder) Build(ctx context.Context) error {
	for i := range b.Containers {
		if err := b.build(ctx, i+1); err != nil {
			return fmt.Errorf("rebuild a container: %w", err)
		}
	}
	return nil
}

// Root returns the file tree of container id.
func (b *Builder) Root(id int) string { return procfs.Path(b.members(id)[0].Frozen.PID, "root") }

// Namespace returns the path of a namespace of container id.
func (b *Builder) Namespace(id int, kind string) string {
	return procfs.Path(b.members(id)[0].Frozen.PID, "ns/"+kind)
}

func (b *Builder) members(id int) []Member {
	return slices.DeleteFunc(slices.Clone(b.Members), func(p Member) bool { return p.Image.Container != id })
}

func (b *Builder) build(ctx context.Context, id int) (err error) {
	c, members := &b.Containers[id-1], b.members(id)
	for i, p := range members {
		if i > 0 {
			err = b.join(ctx, p.Frozen, id)
		} else if err = b.join(ctx, p.Frozen, c.Parent); err == nil {
			err = unshare(ctx, p.Frozen, c)
		}
		if err == nil {
			err = keepCapabilities(ctx, p.Frozen)
		}
		if err != nil {
			return fmt.Errorf("process %d: %w", p.Image.PID, err)
		}
	}
	if !c.OwnMounts {
		return nil
	}
	err = (&mounter{builder: b, f: members[0].Frozen}).run(ctx, c)
	for i := 0; err == nil && i < len(members); i++ { // entering the namespace gives them its new root
		err = b.enter(ctx, members[i].Frozen, id, "mnt")
	}
	return err
}

// join moves f from the pod into container id.
func (b *Builder) join(ctx context.Context, f *ptrace.Frozen, id int) error {
	if id == 0 {
		return nil
	}
	c := &b.Containers[id-1]
	err := b.join(ctx, f, c.Parent)
	if err == nil && c.OwnUsers {
		err = b.enter(ctx, f, id, "user")
	}
	if err == nil && c.OwnMounts {
		err = b.enter(ctx, f, id, "mnt")
	}
	return err
}

// enter moves f into one namespace of container id.
func (b *Builder) enter(ctx context.Context, f *ptrace.Frozen, id int, kind string) error {
	ns, err := os.Open(b.Namespace(id, kind))
	if err != nil {
		return err
	}
	defer ns.Close()
	return f.InjectWith(ctx, int(ns.Fd()), func(calls *ptrace.Batch, theirs uint64) *ptrace.Call { return calls.Call(unix.SYS_SETNS, theirs, 0) })
}

// unshare has f create the namespaces of c. Source: user_namespaces(7).
func unshare(ctx context.Context, f *ptrace.Frozen, c *image.Container) error {
	calls := f.Batch(f.Leader())
	uid, gid := calls.Call(unix.SYS_GETEUID), calls.Call(unix.SYS_GETEGID)
	if c.OwnUsers {
		calls.Call(unix.SYS_UNSHARE, unix.CLONE_NEWUSER)
	}
	if c.OwnMounts {
		calls.Call(unix.SYS_UNSHARE, unix.CLONE_NEWNS)
	}
	if err := calls.Run(ctx); err != nil || !c.OwnUsers {
		return err
	}
	// The process writes its own maps, which tells the file journal that there are containers.
	for _, w := range procfs.MapSelf(c.UID, int(uid.Ret), c.GID, int(gid.Ret)) {
		if err := f.WriteFile(ctx, w.Path, w.Text); err != nil {
			return err
		}
	}
	return nil
}

// keepCapabilities lets the capabilities of f survive execve(2). The restart drops those that it did not have.
func keepCapabilities(ctx context.Context, f *ptrace.Frozen) error {
	rights, err := f.Rights(ctx, f.Leader())
	if err != nil {
		return err
	}
	rights.Inheritable, rights.Ambient = rights.Permitted, rights.Permitted
	_, err = f.SetRights(ctx, f.Leader(), rights)
	return err
}

// CheckFile refuses a file that only container id has, if it is not as at the checkpoint.
//
// Expected errors: image.ErrMismatch.
func (b *Builder) CheckFile(id int, f *image.MappedFile) error {
	if !image.ContainerOnly(f.Path) {
		return nil
	}
	var st unix.Stat_t
	err := unix.Lstat(b.Root(id)+f.Inside, &st)
	if err == nil && st.Mode&unix.S_IFMT == unix.S_IFREG && !f.SameVersion(&st) {
		err = errors.New("another size or modification time")
	}
	if err != nil {
		return fmt.Errorf("%w: the container image has changed since the checkpoint (%s: %w); put the old one back", image.ErrMismatch, f.Inside, err)
	}
	return nil
}
