package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/lampause/lampause/job"
)

// Helper is a program of lampause that runs inside the job, such as the stand-in for srun. An upgrade replaces
// its file, so the image has a copy. That page file depends on nothing but the program: the pods and epochs in
// a JobDir all link the same one.
type Helper struct {
	Path   string `json:"path"`
	Size   int64  `json:"size"`
	Object int    `json:"object,omitempty"` // Process.ExeObject, if the file was replaced before the epoch
	Copy   uint64 `json:"copy,omitempty"`   // InputSum of the program, which names the page file; 0 if there is none
	New    bool   `json:"new,omitempty"`    // this epoch wrote the page file
}

func helperPart(sum uint64) partID { return partID{kind: kindHelper, id: sum} }

func isHelperFile(name string) bool {
	kind, _, _, ok := parsePart(name)
	return ok && kind == kindHelper
}

// objectFile returns the name of the page file with the contents of object id.
func (m *Manifest) objectFile(id int) string {
	if i := slices.IndexFunc(m.Helpers, func(h Helper) bool { return h.Object == id && h.Copy != 0 }); i >= 0 {
		return helperPart(m.Helpers[i].Copy).name()
	}
	return ObjectFile(id, m.Epoch)
}

func (m *Manifest) validateHelpers() error {
	for _, h := range m.Helpers {
		if h.Size < 0 || h.Object < 0 || h.Object > len(m.Objects) {
			return fmt.Errorf("%w: helper %q", ErrCorrupt, h.Path)
		}
	}
	return nil
}

// Helper adds the copy that h describes, and sets h.New. It reads program only if the job has no intact copy yet.
// The copy takes the place of the page file of h.Object. After an error the image can be committed without it.
// Calls must not overlap.
//
// Expected errors: ErrMismatch if program does not have the sum h.Copy; those of reading and of the file system.
func (w *Writer) Helper(ctx context.Context, h *Helper, program io.ReaderAt) error {
	name := helperPart(h.Copy).name()
	w.mu.Lock()
	_, added := w.files[name]
	others := (&job.Written{Files: w.files}).Size()
	w.mu.Unlock()
	if added || w.base != nil && w.base.parts[name] != nil && w.share(w.base.parts[name].files[0]) == nil {
		return nil
	}
	if w.linkHelper(ctx, h.Copy) == nil {
		return nil
	}
	if h.Object == 0 { // the image does without the copy, which must not take the room of the next epochs
		if err := w.room.admit(Options{Modest: true, Memory: w.opts.Memory}, 0, 2*w.opts.withOthers(h.Size+others)); err != nil {
			return err
		}
	}
	if err := w.writeHelper(ctx, h, program); err != nil {
		w.mu.Lock()
		delete(w.files, name)
		delete(w.tails, name)
		w.mu.Unlock()
		return errors.Join(err, unlinkBeneath(w.dir, name, 0))
	}
	h.New = true
	_ = w.pool.offer(w.dir, name, name) // else the next image writes its own
	return nil
}

func (w *Writer) linkHelper(ctx context.Context, sum uint64) error {
	f, err := w.pool.open(ctx, helperPart(sum))
	if err != nil {
		return err
	}
	defer func() { _ = f.close() }() // read only
	digest, err := hashWhole(ctx, f.f, f.size)
	if err == nil {
		err = w.pool.link(f, w.dir)
	}
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.files[f.part.name()], w.tails[f.part.name()] = job.File{Size: f.size, BLAKE3: digest}, f.tailSum
	return nil
}

func (w *Writer) writeHelper(ctx context.Context, h *Helper, program io.ReaderAt) (err error) {
	bufs, err := newBuffers(1, flushBytes, h.Size)
	if err != nil {
		return err
	}
	defer bufs.close()
	part := helperPart(h.Copy)
	pages, err := w.part(part)
	if err != nil {
		w.mu.Lock()
		pages = w.open[part.name()] // if only its header failed
		w.mu.Unlock()
	}
	if pages != nil {
		defer func() { err = cmp.Or(err, pages.Close()) }()
	}
	var sum InputSum
	for at, buf := int64(0), bufs.at(0); at < h.Size && err == nil; at += flushBytes {
		n := min(h.Size-at, flushBytes)
		if err := readAt(program, buf[:n], at); err != nil {
			return err
		}
		clear(buf[n:])
		_, _ = sum.hash.Write(buf[:n]) // cannot fail
		err = cmp.Or(pages.Write(uint64(at), buf[:(n+pageSize-1)&^(pageSize-1)]), pages.Settle(), context.Cause(ctx))
	}
	if err == nil && sum.hash.Sum64() != h.Copy {
		return fmt.Errorf("%w: %s changed while it was read", ErrMismatch, h.Path)
	}
	return err
}

// CopyHelper writes the program of h to a file of h.Size zero bytes.
//
// Expected errors: as CopyInput.
func (r *Reader) CopyHelper(ctx context.Context, h *Helper, to io.WriterAt) error {
	return r.copyOut(ctx, helperPart(h.Copy), 0, h.Size, to)
}
