package trial

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/process/fdkind"
)

// placeholders are the files that a restore expects to find. As the processes never run, only programs need
// their contents; other regular files are holes of the right length.
type placeholders struct {
	m       *image.Manifest
	own     []string
	entries map[string]*entry
	lacking map[string]bool // places that were too large for the image
}

type entry struct {
	kind          uint32 // S_IFMT
	size, written int64
	program       bool
	contents      *os.File // of a program, unless that was removed since the epoch
}

// newPlaceholders lists the placeholders of m, opens the programs among them, and removes from m what only
// the real files could satisfy. The directories own get none: the image has to bring their contents.
func newPlaceholders(m *image.Manifest, own []string) *placeholders {
	t := &placeholders{m: m, own: own, entries: map[string]*entry{}, lacking: map[string]bool{}}
	for _, at := range m.Places {
		t.lacking[at.Path] = at.Mode&unix.S_IFMT == unix.S_IFREG && !at.Stored()
	}
	m.Inputs, m.Dirs = nil, nil
	t.addProgram(arch.Loader)
	for i := range m.Objects {
		if o := &m.Objects[i]; o.Kind == image.ObjectMapped || o.Kind == image.ObjectShm {
			t.add(o.Name, unix.S_IFREG)
		}
	}
	for i := range m.Processes {
		t.addProcess(&m.Processes[i])
	}
	for i := range m.Descriptions {
		t.addDescription(&m.Descriptions[i])
	}
	for _, at := range m.Places {
		t.add(at.Path, at.Mode&unix.S_IFMT)
	}
	hollowScratch(m)
	for _, dir := range append(t.directories(), "/tmp") {
		t.add(dir, unix.S_IFDIR)
	}
	if os.Geteuid() != 0 {
		claimFiles(m)
	}
	return t
}

// hollowScratch turns the scratch files that no process maps into holes: the trial's file tree is in memory.
func hollowScratch(m *image.Manifest) {
	const unused = 1 << 61 // the image has no pages from this address on
	paths, mapped := map[string]bool{}, map[uint64]bool{}
	for i := range m.Processes {
		for _, v := range m.Processes[i].Maps {
			if v.File != nil {
				paths[v.File.Path] = true
			}
		}
	}
	for _, at := range m.Places {
		mapped[at.Data] = mapped[at.Data] || paths[at.Path]
	}
	for i := range m.Places {
		if at := &m.Places[i]; at.Data != 0 && !mapped[at.Data] {
			at.Data |= unused
		}
	}
}

// add returns the entry of a path; one that is not created if the path gets no placeholder.
func (t *placeholders) add(path string, kind uint32) *entry {
	e := cmp.Or(t.entries[path], &entry{kind: kind})
	if t.replaces(path) {
		t.entries[path] = e
	}
	return e
}

func (t *placeholders) replaces(path string) bool {
	if job.Within(path, t.own) {
		return t.lacking[path]
	}
	return filepath.IsAbs(path) && !job.Within(path, []string{"/proc"})
}

func (t *placeholders) addFile(f *image.MappedFile, kind uint32) {
	e := t.add(f.Path, kind)
	e.size, e.written = max(e.size, f.Size), f.Written
	if t.replaces(f.Path) {
		f.BuildID, f.SHA256 = "", ""
	}
}

// addProgram adds a file that is executed, and its dynamic loader.
func (t *placeholders) addProgram(path string) {
	e := t.add(path, unix.S_IFREG)
	if e.program {
		return
	}
	e.program = true
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOATIME, 0)
	if err != nil { // O_NOATIME is for the owner
		f, err = os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
	}
	if err == nil {
		e.contents = f
		if loader := migrate.Interpreter(f); t.replaces(loader) {
			t.addProgram(loader)
		}
	}
}

func (t *placeholders) addProcess(p *image.Process) {
	if p.Exited == nil && p.ExeObject == 0 {
		t.addFile(&p.Exe, unix.S_IFREG)
		t.addProgram(p.Exe.Path)
	}
	vdso := slices.ContainsFunc(p.Maps, func(v image.Mapping) bool { return v.Kind == image.MapVDSO })
	for i := range p.Maps {
		if v := &p.Maps[i]; v.File != nil && v.Object == 0 {
			t.addFile(v.File, unix.S_IFREG)
			if !vdso && v.Prot&unix.PROT_EXEC != 0 { // injected calls then need an instruction of its own code
				t.addProgram(v.File.Path)
			}
		}
	}
	p.Locks = slices.DeleteFunc(p.Locks, func(l image.FileLock) bool { // devices are the machine's
		return slices.ContainsFunc(p.FDs, func(fd image.FD) bool { return fd.Num == l.FD && t.m.Description(fd.Desc).Kind == image.FDDevice })
	})
}

func (t *placeholders) addDescription(d *image.Description) {
	if adapt := fdkind.Of(d).Placeholder; adapt != nil {
		if f, format := adapt(d); f != nil {
			t.addFile(f, format)
		}
	}
}

// directories lists those that must exist. A watched file that is not otherwise known becomes one, too.
func (t *placeholders) directories() (all []string) {
	for _, dir := range t.own {
		all = append(all, filepath.Dir(dir))
	}
	for i := range t.m.Processes {
		p := &t.m.Processes[i]
		if all = append(all, p.Root); p.CwdEntry == 0 {
			all = append(all, p.Cwd)
		}
	}
	for i := range t.m.Deleted {
		if e := &t.m.Deleted[i]; e.Parent == 0 {
			all = append(all, filepath.Dir(e.Path))
		}
	}
	for i := range t.m.Descriptions {
		d := &t.m.Descriptions[i]
		for _, w := range d.Watches {
			if w.Desc == 0 {
				all = append(all, w.Path)
			}
		}
		if u := d.Unix; u != nil && !u.Aside {
			all = append(all, u.NameDir, filepath.Dir(fdkind.SocketPath(u, u.Name)), filepath.Dir(fdkind.SocketPath(u, u.Remote)))
		}
	}
	return all
}

// claimFiles gives the files of m to the caller, whose user namespace knows no other user or group.
func claimFiles(m *image.Manifest) {
	uid, gid := uint32(os.Geteuid()), uint32(os.Getegid())
	for i := range m.Places {
		m.Places[i].UID, m.Places[i].GID = uid, gid
	}
	for i := range m.Deleted {
		m.Deleted[i].UID, m.Deleted[i].GID = uid, gid
	}
	for i := range m.Objects {
		if o := m.Objects[i].Owner; o != nil {
			o.UID, o.GID = uid, gid
		}
	}
	for i := range m.Descriptions {
		if p := m.Descriptions[i].Pty; p != nil {
			p.UID, p.GID = uid, gid
		}
	}
}

// create makes the placeholders.
//
// Precondition: the private tree is the root.
func (t *placeholders) create() error {
	unix.Umask(0)
	for _, path := range slices.Sorted(maps.Keys(t.entries)) {
		err := os.MkdirAll(filepath.Dir(path), 0o777)
		if err == nil {
			err = t.entries[path].create(path)
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	return t.createServers()
}

func (e *entry) create(path string) error {
	switch e.kind {
	case unix.S_IFDIR:
		return unix.Mkdir(path, 0o777)
	case unix.S_IFLNK:
		return unix.Symlink(".", path)
	case unix.S_IFIFO, unix.S_IFSOCK:
		return unix.Mknod(path, e.kind|0o666, 0)
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o777)
	if err != nil {
		return err
	}
	if err = f.Truncate(e.size); err == nil && e.program {
		err = e.copyProgram(f)
	}
	at := unix.NsecToTimespec(e.written)
	return errors.Join(err, f.Close(), unix.UtimesNano(path, []unix.Timespec{at, at}))
}

// copyProgram writes the program to f. If the job has removed or changed it since the epoch, any other
// program will do.
func (e *entry) copyProgram(f *os.File) error {
	if e.contents != nil {
		defer e.contents.Close()
		_, err := io.Copy(f, e.contents)
		if st, gone := e.contents.Stat(); gone == nil && (e.written == 0 || st.ModTime().UnixNano() == e.written) {
			return err
		}
	}
	seed, err := migrate.SeedFile()
	if err != nil {
		return err
	}
	defer seed.Close()
	_, err = io.Copy(io.NewOffsetWriter(f, 0), io.NewSectionReader(seed, 0, image.PageSize))
	return err
}

// createServers binds sockets in place of the outside servers, such as syslog, to which a restore connects
// datagram sockets.
func (t *placeholders) createServers() error {
	sys := kernel.New(nil)
	for i := range t.m.Descriptions {
		u := t.m.Descriptions[i].Unix
		if u == nil || u.Type != unix.SOCK_DGRAM || u.Peer != 0 || len(u.Remote) == 0 ||
			slices.ContainsFunc(t.m.Descriptions, func(d image.Description) bool { return d.Unix != nil && bytes.Equal(d.Unix.Name, u.Remote) }) {
			continue
		}
		fd, err := sys.NewSocket(unix.AF_UNIX, unix.SOCK_DGRAM)
		if err == nil {
			err = sys.UnixBind(fd, []byte(cmp.Or(fdkind.SocketPath(u, u.Remote), string(u.Remote))))
		}
		if err != nil && !errors.Is(err, unix.EADDRINUSE) {
			return fmt.Errorf("server %q: %w", u.Remote, err)
		}
	}
	return nil
}
