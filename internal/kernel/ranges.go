package kernel

import (
	"cmp"
	"slices"
)

// Joined returns ranges in ascending order, with those that touch or overlap joined.
func Joined(in []Range) []Range {
	list := slices.Clone(in)
	slices.SortFunc(list, func(a, b Range) int { return cmp.Compare(a.Start, b.Start) })
	out := list[:0]
	for _, r := range list {
		if k := len(out) - 1; k >= 0 && r.Start <= out[k].End {
			out[k].End = max(out[k].End, r.End)
			continue
		}
		out = append(out, r)
	}
	return out
}

// Intersect returns the parts of a that lie in b; both ascend and do not
// overlap themselves. Pieces end where a range of either ends.
func Intersect(a, b []Range) []Range {
	var out []Range
	for i, j := 0, 0; i < len(a) && j < len(b); {
		if lo, hi := max(a[i].Start, b[j].Start), min(a[i].End, b[j].End); lo < hi {
			out = append(out, Range{Start: lo, End: hi})
		}
		if a[i].End < b[j].End {
			i++
		} else {
			j++
		}
	}
	return out
}

// Subtract returns the parts of a outside of b.
func Subtract(a, b []Range) []Range {
	var out []Range
	j := 0
	for _, r := range a {
		for j < len(b) && b[j].End <= r.Start {
			j++
		}
		for k := j; k < len(b) && b[k].Start < r.End; k++ {
			if b[k].Start > r.Start {
				out = append(out, Range{Start: r.Start, End: b[k].Start})
			}
			r.Start = max(r.Start, b[k].End)
		}
		if r.Start < r.End {
			out = append(out, r)
		}
	}
	return out
}

// Total returns the length of all ranges in bytes.
func Total(ranges []Range) int64 {
	var n int64
	for _, r := range ranges {
		n += int64(r.Len())
	}
	return n
}

// Pieces cuts ranges into ones of at most size bytes.
func Pieces(list []Range, size uint64) []Range {
	var out []Range
	for _, r := range list {
		for at := r.Start; at < r.End; at += size {
			out = append(out, Range{Start: at, End: min(r.End, at+size)})
		}
	}
	return out
}
