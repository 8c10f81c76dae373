package fdkind

import (
	"errors"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// externalKind is a file whose other end is outside: it is named in the image, not stored.
var externalKind = Kind{
	Name: image.FDExternal, Supplied: true, Foreign: true,
	Survey: func(t *Inventory) error { return during("standard streams", findStdio(t)) },
	Match: func(t *Inventory, o *Descriptor) (is bool, _ error) {
		externals, err := externalsOf(t, o)
		o.ID.name, is = external(o, externals)
		return is, err
	},
	Capture: func(_ *Inventory, d *Description, o *Descriptor) error {
		d.External, d.Link = o.ID.name, o.Link
		return captureTerminal(d, o)
	},
	Reusable: func(_ *Inventory, want *image.Description, o *Descriptor) bool {
		return o.ID.kind == image.FDExternal && want.External == o.ID.name || hasEnded(o, want.Link)
	},
}

// External is pause.External.
type External struct {
	Name      string
	Rank      job.Rank
	Dev, Ino  uint64
	Inherited bool
	FD        int
}

// StdioNames returns the External names of the standard streams, by descriptor number.
func StdioNames() [3]string { return [3]string{"stdin", "stdout", "stderr"} }

// findStdio adds the standard streams that come from outside to externals: for each number the first one, in the
// order of the processes, whose other end is not the program's own. It need not belong to the first process: a
// script may give itself a pipe as output and leave the output that it was started with to the pipe's reader.
// Streams that the caller has named are not looked for.
func findStdio(t *Inventory) error {
	given, names := map[string]bool{}, StdioNames()
	known := slices.DeleteFunc(slices.Clone(t.Externals), func(x External) bool { return !x.Inherited && !slices.Contains(names[:], x.Name) })
	for _, x := range known {
		given[x.Name] = true
	}
	for _, o := range t.Files {
		isTerminal := o.Format() == unix.S_IFCHR // which may be all three
		same := func(x External) bool {
			return (x.Inherited || !isTerminal) && x.Dev == o.Stat.Dev && x.Ino == o.Stat.Ino
		}
		if !t.Stdio || o.Num > 2 || given[names[o.Num]] || slices.ContainsFunc(known, same) {
			continue
		}
		outside, err := fromOutside(t, o)
		if err != nil {
			return err
		}
		if name := names[o.Num]; outside {
			given[name] = true
			t.Externals = append(slices.Clip(t.Externals), External{Name: name, Rank: o.P.Rank, Dev: o.Stat.Dev, Ino: o.Stat.Ino})
		}
	}
	return nil
}

// fromOutside reports whether an outside process has the other end of a standard stream: a terminal, or
// a pipe or socket that the processes do not have among themselves. Regular files and devices like
// /dev/null belong to the program.
func fromOutside(t *Inventory, o *Descriptor) (bool, error) {
	switch o.Format() {
	case unix.S_IFCHR:
		if o.terminal != (FileKey{}) {
			return false, nil
		}
		if o.hungUp {
			break // a process that was started with it still has it
		}
		major := unix.Major(o.Stat.Rdev)
		return major == 4 || major == 5 || major >= 136 && major <= 143, nil
	case unix.S_IFIFO:
		if hasOtherEnd(t, o) {
			break
		}
		if closed, err := isHungUp(o); err != nil || !closed {
			return true, err
		}
	case unix.S_IFSOCK:
		if t.Set != nil {
			if _, ok := t.Set.At(o.P.PID, o.Num); ok {
				return false, nil // the set reports connections that lead outside
			}
		}
		info, err := t.Sys.UnixSocket(o.Stat.Ino)
		if errors.Is(err, unix.ENOENT) {
			break // of another family
		}
		if err != nil || info.PeerIno != 0 && !hasInode(t, info.PeerIno) {
			return true, err
		}
	default:
		return false, nil
	}
	return givenBy(t.Files[0].P.PID, o)
}

// hasEnded reports whether o is the pipe or socket of that link, and its other end is closed. In that
// state only the link shows that it came from outside.
func hasEnded(o *Descriptor, link string) bool {
	kinds := []image.FDKind{image.FDPipe, image.FDFifo, image.FDUnix, image.FDUnixPair}
	if !slices.Contains(kinds, o.ID.kind) || o.Link != link {
		return false
	}
	closed, err := isHungUp(o)
	return closed && err == nil // making it anew reports the error
}

func hasInode(t *Inventory, ino uint64) bool {
	return slices.ContainsFunc(t.withInode(ino), func(x *Descriptor) bool { return x.Format() == unix.S_IFSOCK })
}

// givenBy reports whether an ancestor of pid has the file as well: then the program was started with
// it, whichever process has the other end now. The search ends at a process that we may not inspect.
func givenBy(pid int, o *Descriptor) (bool, error) {
	for {
		st, err := procfs.ReadStatus(pid)
		if err != nil {
			return false, err
		}
		if pid = st.PPid; pid == 0 {
			return false, nil
		}
		nums, err := procfs.FDs(pid)
		if err != nil {
			return false, nil //nolint:nilerr // see above
		}
		for _, num := range nums {
			link, err := os.Readlink(procfs.FDPath(pid, num))
			if err == nil && link == o.Link {
				return true, nil
			}
		}
	}
}

// externalsOf returns the externals that o may be.
func externalsOf(t *Inventory, o *Descriptor) (list []External, err error) {
	for _, x := range t.Externals {
		if x.Dev != o.Stat.Dev || x.Ino != o.Stat.Ino {
			continue
		}
		readsLog := o.Format() == unix.S_IFREG && o.Info.Flags&unix.O_ACCMODE == unix.O_RDONLY && (x.Name == "stdout" || x.Name == "stderr")
		if readsLog && o.Num != 1 && o.Num != 2 { // it has opened the file by name
			continue
		}
		if x.FD == 0 {
			list = append(list, x)
			continue
		}
		order, err := t.Sys.Kcmp(os.Getpid(), o.P.PID, kernel.KcmpFile, uintptr(x.FD), uintptr(o.Num))
		if err != nil || order == 0 {
			return []External{x}, err
		}
	}
	return list, nil
}

// external returns the name of a file that comes from outside. If it has several, as a terminal does,
// the name that matches the descriptor's number wins, then the one that matches its direction: a
// restart may supply a different file for each name.
func external(o *Descriptor, externals []External) (name string, ok bool) {
	best := -1
	for _, x := range externals {
		fits := 0
		switch reads := o.Info.Flags&unix.O_ACCMODE == unix.O_RDONLY; {
		case o.Num < 3 && x.Name == StdioNames()[o.Num]:
			fits = 2
		case reads == (x.Name == "stdin"):
			fits = 1
		}
		if fits > best {
			name, best = x.Name, fits
		}
	}
	return name, best >= 0
}

// captureTerminal notes the settings of a terminal that the program was given from outside: a program
// sets them only once. Other external files have nothing to note.
func captureTerminal(d *Description, o *Descriptor) error {
	if !o.opensDevice() {
		return nil
	}
	return d.WithDup(func(fd int) error {
		set, err := unix.IoctlGetTermios(fd, unix.TCGETS)
		if errors.Is(err, unix.ENOTTY) || errors.Is(err, unix.EIO) {
			return nil // another device, or a terminal that was hung up
		}
		if err != nil {
			return err
		}
		d.Terminal = &image.Terminal{
			Iflag: set.Iflag, Oflag: set.Oflag, Cflag: set.Cflag, Lflag: set.Lflag, Line: set.Line, Cc: set.Cc[:],
		}
		if size, err := unix.IoctlGetWinsize(fd, unix.TIOCGWINSZ); err == nil {
			d.Terminal.Rows, d.Terminal.Cols = size.Row, size.Col
		}
		return nil
	})
}
