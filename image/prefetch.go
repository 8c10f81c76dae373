package image

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/meter"
)

// Prefetched holds page files that arrived before their manifest, unchecked. They have no names, so
// Close or a crash leaves nothing of them.
type Prefetched struct {
	files map[string]*incoming
}

// Prefetch stores what JobDir.Follow sends from another node. Of o it uses Direct and Memory, and it
// always leaves room on the disk as Options.Modest does. The caller closes the result.
//
// Expected errors: ErrCorrupt; those of src, ctx and the file system, which must support O_TMPFILE.
func (d *JobDir) Prefetch(ctx context.Context, src io.Reader, o Options) (_ *Prefetched, err error) {
	ctx, task := meter.Begin(ctx, meter.Copy, 0)
	defer task.End(&err)
	r, err := newRelay(hugeFrom)
	if err != nil {
		return nil, err
	}
	defer r.close()
	p := &Prefetched{files: map[string]*incoming{}}
	for err == nil {
		var h frameHeader
		if err = binary.Read(src, binary.LittleEndian, &h); errors.Is(err, io.EOF) {
			return p, nil
		}
		var in *incoming
		if err == nil {
			in, err = p.fileFor(d, &h, o)
		}
		if err == nil {
			task.Left(h.Backlog)
			err = r.pass(ctx, in.hashing(task.Reader(io.LimitReader(src, h.Bytes))), in.add)
		}
	}
	p.Close()
	return nil, fmt.Errorf("prefetch: %w", err)
}

// fileFor returns the file that a frame continues, if there is room for the frame.
func (p *Prefetched) fileFor(d *JobDir, h *frameHeader, o Options) (*incoming, error) {
	name := string(bytes.TrimRight(h.Name[:], "\x00"))
	in := p.files[name]
	if _, _, _, ok := parsePart(name); !ok || h.Bytes <= 0 || h.Bytes > frameMost || in != nil && in.size%travelBytes != 0 {
		return nil, fmt.Errorf("%w: %d bytes of %q", ErrCorrupt, h.Bytes, name)
	}
	if in == nil {
		f, err := openBeneath(d.dir, ".", unix.O_RDWR|unix.O_TMPFILE, fileMode)
		if err != nil {
			return nil, err
		}
		in = &incoming{out: directFile{File: f}}
		p.files[name] = in
		in.out.direct(o.Direct)
		if err := giveToOwner(d.dir, f); err != nil {
			return nil, err
		}
	}
	return in, d.room.admit(Options{Modest: true, Memory: o.Memory}, in.size, max(h.Bytes, h.Backlog))
}

// Close drops the files that no Receiver has taken. p may be nil.
func (p *Prefetched) Close() {
	if p == nil {
		return
	}
	for _, in := range p.files {
		_ = in.out.Close() // what is still needed has been synced
	}
	p.files = nil
}

// Use makes the receiver take the files of p that the manifest vouches for; the others stay missing. It is called
// before File. p may be nil, and stays open until the manifest has arrived.
func (r *Receiver) Use(p *Prefetched) { r.prefetched = p }

// takePrefetched names the prefetched files that are those of m, and frees the room of the others.
func (r *Receiver) takePrefetched(ctx context.Context, m *Manifest) {
	if r.prefetched == nil {
		return
	}
	defer r.prefetched.Close()
	for name, in := range r.prefetched.files {
		if listed, ok := m.Files[name]; !ok || listed.Size != in.size {
			continue
		}
		part := partialName(name)
		err := linkUnnamed(in.out.File, r.dir, part)
		if err == nil {
			err = r.checkPages(ctx, in, name, m)
		}
		if err == nil {
			err = renameBeneath(r.dir, part, name, r.step)
		}
		if err == nil { // else it is received again, which removes part
			r.mu.Lock()
			r.got[name] = true
			r.mu.Unlock()
		}
	}
}

// linkUnnamed gives a name to a file that was made with O_TMPFILE. Source: open(2).
func linkUnnamed(f, dir *os.File, name string) error {
	return unix.Linkat(unix.AT_FDCWD, "/proc/self/fd/"+strconv.Itoa(int(f.Fd())), int(dir.Fd()), name, unix.AT_SYMLINK_FOLLOW)
}
