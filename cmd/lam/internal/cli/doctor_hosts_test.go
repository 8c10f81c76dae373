package cli

import (
	"fmt"
	"slices"
	"testing"

	"github.com/lampause/lampause/lamd/boot/hosts"
	"github.com/lampause/lampause/lamd/doctor"
)

// What is well takes one line, whatever the figures; what is not has one for each fault.
func TestHostGroups(t *testing.T) {
	find := func(host, check string, status doctor.Status, detail string) hosts.Finding {
		return hosts.Finding{Host: host, Result: doctor.Result{Check: check, Status: status, Detail: detail}}
	}
	all := []hosts.Finding{
		find("h1", "disk", doctor.OK, "1"), find("h1", "tun", doctor.Missing, "closed"),
		find("h2", "disk", doctor.OK, "2"), find("h2", "tun", doctor.Missing, "closed"),
		find("h3", "disk", doctor.OK, "3"), find("h3", "tun", doctor.Missing, "absent"),
		find("h4", "disk", doctor.Warn, "nearly full"), find("h4", "tun", doctor.OK, "made"), find("", "network", doctor.OK, "is taken"),
	}
	var got []string
	for _, g := range groups(all, false) {
		got = append(got, fmt.Sprint(g.Check, " ", g.Status, " ", foldNodes(g.hosts), " ", g.text()))
	}
	want := []string{
		"disk OK h[1-3] 1; 2; and 1 more", "disk warn h4 nearly full",
		"tun missing h[1-2] closed", "tun missing h3 absent", "tun OK h4 made", "network OK  is taken",
	}
	if !slices.Equal(got, want) {
		t.Errorf("%q\nwant %q", got, want)
	}
	if n := len(groups(all, true)); n != len(all) {
		t.Errorf("wide: %d lines, want %d", n, len(all))
	}
}
