package sockopt

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// group is a multicast group on one interface.
type group struct {
	addr   netip.Addr
	device string
}

func (g group) String() string { return g.addr.String() + "%" + g.device }

// parseGroup is the inverse of String.
func parseGroup(s string) (group, error) {
	addr, device, _ := strings.Cut(s, "%")
	a, err := netip.ParseAddr(addr)
	if err != nil || device == "" {
		return group{}, fmt.Errorf("%w: multicast group %q", image.ErrCorrupt, s)
	}
	return group{a, device}, nil
}

// groups returns the multicast groups that the socket is a member of, separated by blanks. The
// kernel lists groups only by interface, so the socket is queried for each of them. why is not empty
// when the socket receives only from chosen senders of a group.
func (s Socket) groups() (list, why string, err error) {
	all, err := interfaceGroups(s.Family)
	if err != nil {
		return "", "", err
	}
	var out []string
	for _, g := range all {
		if s.onlyIPv6() && g.addr.Is4() {
			continue
		}
		index, err := s.Sys.InterfaceIndex(s.FD, g.device)
		if err != nil {
			return "", "", err
		}
		chosen, err := s.Sys.GroupFiltered(s.FD, g.addr, index)
		if errors.Is(err, unix.EADDRNOTAVAIL) {
			continue
		}
		if err != nil {
			return "", "", fmt.Errorf("%s: %w", g, err)
		}
		out = append(out, g.String())
		if chosen {
			why = fmt.Sprintf("a multicast group of which it hears chosen senders only (%s) is not supported", g)
		}
	}
	return strings.Join(out, " "), why, nil
}

// join makes the socket a member of the groups of a list, and of no others.
func (s Socket) join(list string) error {
	now, _, err := s.groups()
	if err != nil {
		return err
	}
	want, have := strings.Fields(list), strings.Fields(now)
	for _, text := range append(slices.Clone(have), want...) {
		if slices.Contains(want, text) == slices.Contains(have, text) {
			continue
		}
		g, err := parseGroup(text)
		if err != nil {
			return err
		}
		index, err := s.Sys.InterfaceIndex(s.FD, g.device)
		if err != nil {
			return fmt.Errorf("%s: %w", text, err)
		}
		change := s.Sys.JoinGroup
		if slices.Contains(have, text) {
			change = s.Sys.LeaveGroup
		}
		if err := change(s.FD, g.addr, index); err != nil {
			return fmt.Errorf("%s: %w", text, err)
		}
	}
	return nil
}

// interfaceGroups lists the groups that any socket of the network namespace is a
// member of; an IPv6 socket may be in groups of both families.
func interfaceGroups(family int) ([]group, error) {
	b, err := readTable("/proc/thread-self/net/igmp")
	if err != nil {
		return nil, err
	}
	list, err := parseIGMP(string(b))
	if err != nil || family != unix.AF_INET6 {
		return list, err
	}
	b, err = readTable("/proc/thread-self/net/igmp6")
	if errors.Is(err, os.ErrNotExist) { // a kernel without IPv6
		return list, nil
	}
	if err != nil {
		return nil, err
	}
	more, err := parseIGMP6(string(b))
	return append(list, more...), err
}

// readTable reads a table of groups until two readings agree. The kernel skips a row if another
// process leaves a group during a reading.
func readTable(path string) ([]byte, error) {
	last, err := os.ReadFile(path)
	for tries := 20; err == nil && tries > 0; tries-- {
		var next []byte
		if next, err = os.ReadFile(path); bytes.Equal(next, last) {
			break
		}
		last = next
	}
	return last, err
}

// parseIGMP reads /proc/net/igmp: a line for each interface, followed by an indented line for each
// group, with its address in hexadecimal and in network order.
func parseIGMP(text string) ([]group, error) {
	var list []group
	device := ""
	for line := range strings.Lines(text) {
		f := strings.Fields(line)
		switch {
		case len(f) < 2 || f[0] == "Idx":
		case line[0] != '\t':
			device = strings.TrimSuffix(f[1], ":")
		default:
			var a [4]byte
			if _, err := fmt.Sscanf(f[0], "%02X%02X%02X%02X", &a[3], &a[2], &a[1], &a[0]); err != nil {
				return nil, fmt.Errorf("multicast group %q: %w", f[0], err)
			}
			list = append(list, group{netip.AddrFrom4(a), device})
		}
	}
	return list, nil
}

// parseIGMP6 reads /proc/net/igmp6: number and name of the interface, address.
func parseIGMP6(text string) ([]group, error) {
	var list []group
	for line := range strings.Lines(text) {
		f := strings.Fields(line)
		if len(f) < 3 {
			continue
		}
		var b []byte
		if _, err := fmt.Sscanf(f[2], "%x", &b); err != nil || len(b) != 16 {
			return nil, fmt.Errorf("multicast group %q: no address", f[2])
		}
		list = append(list, group{netip.AddrFrom16([16]byte(b)), f[1]})
	}
	return list, nil
}

// HasMember reports whether a socket of this host has joined a multicast group, or that is not known.
func HasMember(a netip.Addr) bool {
	family := unix.AF_INET6
	if a.Is4() {
		family = unix.AF_INET
	}
	all, err := interfaceGroups(family)
	return err != nil || slices.ContainsFunc(all, func(g group) bool { return g.addr == a.WithZone("") })
}

// MoveGroups changes the settings of a socket so that it joins on one interface the groups whose own this host lacks.
func MoveGroups(settings map[string]string, device string) {
	var moved []string
	for text := range strings.FieldsSeq(settings[groups]) {
		if g, err := parseGroup(text); err == nil && device != "" { // else join reports it
			if _, lacks := net.InterfaceByName(g.device); lacks != nil {
				text = group{g.addr, device}.String()
			}
		}
		moved = append(moved, text)
	}
	if slices.Sort(moved); len(moved) > 0 {
		settings[groups] = strings.Join(slices.Compact(moved), " ")
	}
}
