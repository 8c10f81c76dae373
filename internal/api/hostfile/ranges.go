package hostfile

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/lampause/lampause/job"
)

// expand turns "r[1-2]n[1,5]" into the names it stands for: r1n1 r1n5 r2n1 r2n5.
func (l *list) expand(name string) ([]string, error) {
	names := []string{""}
	for rest := name; ; {
		text, after, opened := strings.Cut(rest, "[")
		ranges, after, closed := strings.Cut(after, "]")
		if opened != closed || strings.ContainsAny(text+ranges, "[]") {
			return nil, l.fail("%q: brackets do not match; write ranges as in n[1-3,5]", name)
		}
		numbers := []string{""}
		var err error
		if opened {
			numbers, err = l.numbers(name, ranges, maxHosts/len(names))
		}
		if err == nil {
			names, err = l.extend(name, names, text, numbers)
		}
		if rest = after; rest == "" || err != nil {
			return names, err
		}
	}
}

// extend appends text and each of the numbers to each of the names.
func (l *list) extend(written string, names []string, text string, numbers []string) (longer []string, err error) {
	for _, name := range names {
		for _, number := range numbers {
			host := name + text + number
			if !job.ValidNode(job.NodeID(host)) {
				return nil, l.fail("%q: not a host name", written)
			}
			longer = append(longer, host)
		}
	}
	return longer, nil
}

// maxDigits bounds the leading zeros of a range.
const maxDigits = 64

// numbers lists at most limit numbers of "1-3,5". A range keeps leading zeros: 08-10 is 08 09 10.
func (l *list) numbers(written, ranges string, limit int) (all []string, err error) {
	for part := range strings.SplitSeq(ranges, ",") {
		lo, hi, isRange := strings.Cut(part, "-")
		if !isRange {
			hi = lo
		}
		from, err1 := strconv.ParseUint(lo, 10, 31)
		to, err2 := strconv.ParseUint(hi, 10, 31)
		if err1 != nil || err2 != nil || from > to || len(lo) > maxDigits {
			return nil, l.fail("%q: %q is not a range of numbers", written, part)
		}
		if len(all)+int(to-from) >= limit {
			return nil, l.fail("%q: more than %d hosts", written, maxHosts)
		}
		for n := from; n <= to; n++ {
			all = append(all, fmt.Sprintf("%0*d", len(lo), n))
		}
	}
	return all, nil
}

// splitList splits at the commas outside of brackets and drops blanks.
func splitList(text string) []string {
	var parts []string
	depth, start := 0, 0
	for i := 0; i <= len(text); i++ {
		switch {
		case i < len(text) && text[i] == '[':
			depth++
		case i < len(text) && text[i] == ']':
			depth--
		case i == len(text) || text[i] == ',' && depth == 0:
			if part := strings.TrimSpace(text[start:i]); part != "" {
				parts = append(parts, part)
			}
			start = i + 1
		}
	}
	return parts
}

// Expand lists the hosts of a Slurm host list such as "n[1-3],a,n1", in order and with repetitions;
// name is what errors call the list.
//
// Expected errors: *Error.
func Expand(name, text string) (hosts []string, err error) {
	l := &list{name: name}
	for _, part := range splitList(text) {
		names, err := l.expand(part)
		if err != nil {
			return nil, err
		}
		if hosts = append(hosts, names...); len(hosts) > maxHosts {
			return nil, l.fail("more than %d hosts", maxHosts)
		}
	}
	return hosts, nil
}
