package image

import (
	"errors"
	"fmt"
	"sync/atomic"
)

// plan counts the bytes of an image, so that one that cannot be completed is given up before it has taken the room.
type plan struct {
	due, done atomic.Int64 // still to come, as far as is known; written
	measured  bool         // due leaves out the zeroes of memory
}

// Reserve announces how many bytes of pages will be written. It and every write fail unless the limits of Options
// have room for all that is still to come, so others may write at the same time. The size of
// compressed pages is not known ahead; they are checked write by write.
//
// Expected errors: ENOSPC, EDQUOT; those of fstatfs(2) and of Options.Memory.
func (w *Writer) Reserve(bytes int64) error {
	if w.opts.Compression == CompressNone {
		w.plan.due.Store(bytes)
	}
	return w.Fits(0)
}

// Plan is Reserve for memory that can be read ahead: each passes it to see, in whole pages, until see fails. It is called
// only if bytes would not fit, to find out what is left of them without zeroes and after compression.
//
// Expected errors: as Reserve; those of each.
func (w *Writer) Plan(bytes int64, each func(see func(pages []byte) error) error) error {
	if err := w.admitAll(bytes); err == nil {
		return w.Reserve(bytes)
	} else if !noSpace(err) {
		return err
	}
	packer, err := newPacker(w.opts.Compression)
	if err != nil {
		return err
	}
	var seen, stored, checked int64
	err = each(func(pages []byte) error {
		for len(pages) > 0 {
			n, zero := span(pages)
			if !zero {
				stored += int64(len(packer.pack(pages[:n])))
			}
			seen, pages = seen+int64(n), pages[n:]
		}
		if stored-checked < flushBytes {
			return nil
		}
		checked = stored
		return w.admitAll(stored)
	})
	if noSpace(err) { // tell the size of the whole, taking the rest to be like what was seen
		whole := float64(stored) * float64(max(bytes, seen)) / float64(max(1, seen))
		err = errors.Join(w.admitAll(int64(whole)), err)
	}
	if err = errors.Join(err, packer.close()); err != nil {
		return fmt.Errorf("image: %w", err)
	}
	w.plan.measured = true
	w.plan.due.Store(stored)
	return w.admitAll(stored)
}

// admitAll refuses an image of bytes before it is begun, unless there is also room for those of the other pods.
func (w *Writer) admitAll(bytes int64) error {
	return w.room.admit(w.opts, 0, w.opts.withOthers(bytes))
}

// withOthers adds to the bytes of an image as large a part of Others as they are of Own.
func (o Options) withOthers(bytes int64) int64 {
	return bytes + int64(float64(o.Others)*min(1, float64(bytes)/float64(max(1, o.Own))))
}

// Fits returns nil if there is room for more bytes, beside those that are still to come.
//
// Expected errors: as Reserve.
func (w *Writer) Fits(more int64) error {
	return w.room.admit(w.opts, w.plan.done.Load(), more+max(0, w.plan.due.Load()))
}

// admit counts a write of bytes, unless there is no room for it and for what follows. unwritten bytes may not show
// in the free room yet; those that were announced have been counted by every call before.
func (w *Writer) admit(bytes, unwritten int64) error {
	due := w.plan.due.Add(-bytes)
	return w.room.admit(w.opts, w.plan.done.Add(bytes)-bytes, bytes+max(due, min(unwritten, -due)))
}
