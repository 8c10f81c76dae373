// Package nearest suggests the known word that is closest to a mistyped one.
package nearest

import (
	"strings"

	"github.com/agnivade/levenshtein"
)

// Word returns the known word that was most likely meant: one that begins with what was written, or that
// differs in few letters; "" when none does.
func Word(wrote string, words []string) string {
	if wrote == "" {
		return ""
	}
	best, distance := "", 2 // one letter in short words
	if len(wrote) > 3 {
		distance = max(2, len(wrote)/3) + 1
	}
	for _, w := range words {
		d := levenshtein.ComputeDistance(wrote, w)
		if len(wrote) > 2 && strings.HasPrefix(w, wrote) {
			d = min(d, 1)
		}
		if d < distance {
			best, distance = w, d
		}
	}
	return best
}
