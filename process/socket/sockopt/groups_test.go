package sockopt

import (
	"net/netip"
	"slices"
	"testing"
)

func TestParseGroups(t *testing.T) {
	const igmp = "Idx\tDevice    : Count Querier\tGroup    Users Timer\tReporter\n" +
		"1\tlo        :     1      V3\n" +
		"\t\t\t\t010000E0     1 0:00000000\t\t0\n" +
		"2\teth0      :     2      V3\n" +
		"\t\t\t\t070707EF     1 0:00000000\t\t0\n" +
		"\t\t\t\t010000E0     1 0:00000000\t\t0\n"
	const igmp6 = "1    lo              ff020000000000000000000000000001     1 0000000C 0\n"
	v4, err := parseIGMP(igmp)
	v6, err2 := parseIGMP6(igmp6)
	if err != nil || err2 != nil {
		t.Fatal(err, err2)
	}
	var got []string
	for _, g := range append(v4, v6...) {
		got = append(got, g.String())
	}
	if want := []string{"224.0.0.1%lo", "239.7.7.7%eth0", "224.0.0.1%eth0", "ff02::1%lo"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	for _, bad := range []string{"1 lo : 1 V3\n\t\tGROUP 1\n", "1 lo : 1 V3\n\t\t01 1\n"} {
		if _, err := parseIGMP(bad); err == nil {
			t.Errorf("%q is taken", bad)
		}
	}
	if _, err := parseIGMP6("1 lo ff02 1\n"); err == nil {
		t.Error("half an address is taken")
	}
}

// An image is read back as it was written, and nothing else is taken.
func FuzzParseGroup(f *testing.F) {
	for _, s := range []string{"224.0.0.1%lo", "ff02::1%eth0", "224.0.0.1", "%lo", "x%lo", ""} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		g, err := parseGroup(s)
		if err != nil {
			return
		}
		if again, err := parseGroup(g.String()); err != nil || again != g || g.addr == (netip.Addr{}) {
			t.Errorf("%q became %v, %v", s, again, err)
		}
	})
}
