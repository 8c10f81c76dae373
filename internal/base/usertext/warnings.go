package usertext

import (
	"regexp"
	"slices"
)

// MostWarnings bounds the warnings about one job.
const MostWarnings = 16

var digits = regexp.MustCompile(`[0-9]+`)

// IsNews reports whether a warning should follow those that were told. One that differs only in numbers, such
// as of ranks or addresses, is a repeat.
func IsNews(told []string, text string) bool {
	shape := digits.ReplaceAllString(text, "0")
	return text != "" && len(told) < MostWarnings && !slices.ContainsFunc(told, func(t string) bool { return digits.ReplaceAllString(t, "0") == shape })
}
