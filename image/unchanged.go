package image

// Unchanged returns the pages with data that p shares with the same process of another epoch, ascending: both
// have them at the same place of the same page file.
func (p *PageReader) Unchanged(other *PageReader) []Span {
	var same []Span
	for _, i := range p.byAddr {
		r := p.runs[i]
		if r.Zero {
			continue
		}
		f := p.files[r.seg]
		for _, o := range other.Overlapping(r.Addr, r.End()) {
			if o.Zero {
				continue
			}
			g := other.files[o.seg]
			if f.part.name() == g.part.name() && f.tailSum == g.tailSum && f.comp == CompressNone && r.offset-o.offset == int64(r.Addr-o.Addr) {
				same = append(same, Span{max(r.Addr, o.Addr), min(r.End(), o.End())})
			}
		}
	}
	return joinSpans(same)
}
