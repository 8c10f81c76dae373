package store

import "testing"

func FuzzAttributes(f *testing.F) {
	f.Add("100644 1000 1000 4096 1767225600.123456789 x")
	f.Add("40755 0 0 0 -1.0")
	f.Fuzz(func(t *testing.T, s string) {
		if a, err := parseAttributes(s); err == nil && a.String() != s {
			t.Errorf("%q was read as %q", s, a)
		}
	})
}
