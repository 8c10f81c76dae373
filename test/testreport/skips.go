package testreport

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// skipList has the skips that are no failures.
type skipList struct {
	name    string
	entries []*regexp.Regexp
}

// skipEntry is the least that an entry says: one package, one test function, and a word of the reason.
var skipEntry = regexp.MustCompile(`^[\w/]+(\*| as user)? (Test|Fuzz)\w*(/\S+)?: .*\w`)

// AllowSkips makes every skip a failure that is not in text, the contents of the file name. A line
// there is a line of the report, "PACKAGE TEST: REASON", in which * stands for any text. Lines that
// begin with # are comments.
//
// Expected errors: a line that lacks one of its three parts.
func (s *Summary) AllowSkips(name, text string) error {
	s.allowed = &skipList{name: name}
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		if !skipEntry.MatchString(line) {
			return fmt.Errorf("%s:%d: want PACKAGE TEST: REASON, not %q", name, i+1, line)
		}
		entry, err := regexp.Compile("^" + strings.ReplaceAll(regexp.QuoteMeta(line), `\*`, ".*") + "$")
		if err != nil {
			return fmt.Errorf("%s:%d: %w", name, i+1, err)
		}
		s.allowed.entries = append(s.allowed.entries, entry)
	}
	return nil
}

// allows reports whether a skip is on the list. Without a list all are allowed.
func (l *skipList) allows(skip string) bool {
	skip = strings.TrimPrefix(skip, "github.com/lampause/lampause/") // the list names directories
	skip = strings.Replace(skip, " with race ", " ", 1)              // the detector changes no reason
	return l == nil || slices.ContainsFunc(l.entries, func(e *regexp.Regexp) bool { return e.MatchString(skip) })
}
