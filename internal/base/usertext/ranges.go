package usertext

import (
	"slices"
	"strconv"
	"strings"
)

// Ranges writes a set of numbers in ascending order, with runs shortened: 1 2 3 5 is "1-3", sep, "5".
func Ranges[N ~int](numbers []N, sep string) string {
	ns := slices.Compact(slices.Sorted(slices.Values(numbers)))
	var parts []string
	for i := 0; i < len(ns); i++ {
		first := i
		for i+1 < len(ns) && ns[i+1] == ns[i]+1 {
			i++
		}
		text := strconv.Itoa(int(ns[first]))
		if i > first {
			text += "-" + strconv.Itoa(int(ns[i]))
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, sep)
}
