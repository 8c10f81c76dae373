package image

import "github.com/lampause/lampause/job"

// The contents of all scratch files share one page file, each at the address Place.Data.

func scratchPart(id Identity) partID { return partID{Identity: id, kind: kindScratch, id: 1} }

// Stored reports whether the image has the contents of a regular file.
func (p *Place) Stored() bool { return p.Object != 0 || p.Data != 0 }

// Scratch begins the page file of the scratch files, to which about bytes will be written. base holds those
// of epoch e if that is the Writer's base, and is nil otherwise.
//
// Expected errors: ENOSPC or EDQUOT, before anything is written; those of Process.
func (w *Writer) Scratch(bytes int64, e job.Epoch) (_ *PageWriter, base *PageReader, err error) {
	w.plan.due.Add(bytes)
	if err := w.Fits(0); err != nil {
		return nil, nil, err
	}
	if w.base != nil && w.base.manifest.Epoch == e {
		base = w.base.Scratch()
	}
	p, err := w.part(scratchPart(w.id))
	return p, base, err
}

// Scratch returns the contents of the scratch files, or nil if the image has none.
func (r *Reader) Scratch() *PageReader { return r.parts[scratchPart(r.manifest.Identity).name()] }

// Matches reports whether page has the checksum of the page that is stored at addr. It reads nothing, and
// works after Close too.
func (p *PageReader) Matches(addr uint64, page []byte) bool {
	runs := p.Overlapping(addr, addr+pageSize)
	if len(runs) == 0 {
		return false
	}
	if runs[0].Zero {
		return isZero(page)
	}
	return runs[0].sums[(addr-runs[0].Addr)/pageSize] == pageSum(page)
}
