package sockopt

import (
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"math/bits"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// Keys of image.SocketOptions.Settings: values that are no numbers, or numbers that
// differ between hosts.
const (
	device = "device" // SO_BINDTODEVICE
	filter = "filter" // SO_ATTACH_FILTER: the program in hexadecimal
	groups = "groups" // multicast groups: address%device, separated by blanks
)

// Filter is the key of a socket filter.
const Filter = filter

// interfaces are options that name an interface by its number.
func interfaces() []option {
	return []option{
		{name: "v6_multicast_if", level: unix.IPPROTO_IPV6, opt: unix.IPV6_MULTICAST_IF, on: UDP, v6: true},
		{name: "unicast_if", level: unix.IPPROTO_IP, opt: unix.IP_UNICAST_IF, on: UDP},
		{name: "v6_unicast_if", level: unix.IPPROTO_IPV6, opt: unix.IPV6_UNICAST_IF, on: UDP, v6: true},
	}
}

// readSettings returns nil when there are none.
func (s Socket) readSettings() (m map[string]string, why string, err error) {
	if s.Kind == Unix {
		return nil, "", nil
	}
	m = map[string]string{}
	if m[device], err = s.Sys.SockString(s.FD, unix.SOL_SOCKET, unix.SO_BINDTODEVICE); err != nil {
		return nil, "", fmt.Errorf("option %s: %w", device, err)
	}
	if m[filter], why, err = s.filter(); err != nil || why != "" {
		return nil, why, err
	}
	if err := s.readBytes(m); err != nil {
		return nil, "", err
	}
	if m[sticky], why, err = s.readSticky(); err != nil {
		return nil, "", fmt.Errorf("option %s: %w", sticky, err)
	}
	if why == "" && s.Kind&(UDP|Raw) != 0 {
		if m[groups], why, err = s.groups(); err != nil {
			return nil, "", fmt.Errorf("option %s: %w", groups, err)
		}
		for _, o := range interfaces() {
			if m[o.name], err = s.named(&o); err != nil {
				return nil, "", fmt.Errorf("option %s: %w", o.name, err)
			}
		}
	}
	maps.DeleteFunc(m, func(_, v string) bool { return v == "" })
	if len(m) == 0 {
		m = nil
	}
	return m, why, nil
}

// filter returns the program that decides what the socket receives.
func (s Socket) filter() (program, why string, err error) {
	b, err := s.Sys.SockFilter(s.FD)
	switch {
	case errors.Is(err, unix.EACCES):
		return "", "a filter that was loaded by bpf(2) (SO_ATTACH_BPF) cannot be read", nil
	case err != nil:
		return "", "", fmt.Errorf("option %s: %w", filter, err)
	case len(b) == 0:
		return "", "", nil
	case s.Kind == Conn:
		return "", "a filter of a connection (SO_ATTACH_FILTER) is not supported", nil
	}
	locked, err := s.Sys.SockInt(s.FD, unix.SOL_SOCKET, unix.SO_LOCK_FILTER)
	if locked != 0 {
		why = "a filter that cannot be taken off (SO_LOCK_FILTER) is not supported"
	}
	return hex.EncodeToString(b), why, err
}

// writeDevice binds the socket to its interface.
func (s Socket) writeDevice(want map[string]string) error {
	if s.Kind&(inet|Unconnected|Raw|Packet) == 0 || s.New && want[device] == "" {
		return nil
	}
	have, err := s.Sys.SockString(s.FD, unix.SOL_SOCKET, unix.SO_BINDTODEVICE)
	if err == nil && have != want[device] {
		err = s.Sys.SetSockString(s.FD, unix.SOL_SOCKET, unix.SO_BINDTODEVICE, want[device])
	}
	if err != nil {
		return fmt.Errorf("option %s to %q: %w", device, want[device], err)
	}
	return nil
}

// writeSettings sets all settings but the device; nil resets them.
func (s Socket) writeSettings(want map[string]string) error {
	if s.Kind&(Conn|Unix) != 0 {
		return nil
	}
	program, _, err := s.filter()
	if err != nil {
		return err
	}
	if program != want[filter] {
		b, err := hex.DecodeString(want[filter])
		if err != nil {
			return fmt.Errorf("%w: option %s: %w", image.ErrCorrupt, filter, err)
		}
		if err := s.Sys.SetSockFilter(s.FD, b); err != nil {
			return fmt.Errorf("option %s: %w", filter, err)
		}
	}
	if err := s.writeBytes(want); err != nil || s.Kind&(UDP|Raw) == 0 {
		return err
	}
	if err := s.join(want[groups]); err != nil {
		return fmt.Errorf("option %s: %w", groups, err)
	}
	if err := s.writeSticky(want[sticky]); err != nil {
		return fmt.Errorf("option %s to %q: %w", sticky, want[sticky], err)
	}
	for _, o := range interfaces() {
		if err := s.setNamed(&o, want[o.name]); err != nil {
			return fmt.Errorf("option %s to %q: %w", o.name, want[o.name], err)
		}
	}
	return nil
}

// named reads an option that is the number of an interface as its name, empty for
// none.
func (s Socket) named(o *option) (string, error) {
	if !o.applies(s.Kind, s.Family) || s.onlyIPv6() && !o.v6 {
		return "", nil
	}
	n, err := s.Sys.SockInt(s.FD, o.level, o.opt)
	if err != nil || n == 0 {
		return "", err
	}
	return s.Sys.InterfaceName(s.FD, o.index(n))
}

func (s Socket) setNamed(o *option, want string) error {
	have, err := s.named(o)
	if err != nil || have == want {
		return err
	}
	n := 0
	if want != "" {
		if n, err = s.Sys.InterfaceIndex(s.FD, want); err != nil {
			return err
		}
	}
	return s.Sys.SetSockInt(s.FD, o.level, o.opt, o.index(n))
}

// index converts between the number of an interface and the value of an option: two options hold it
// in network order.
func (o *option) index(n int) int {
	if o.opt == unix.IPV6_MULTICAST_IF {
		return n
	}
	return int(bits.ReverseBytes32(uint32(n))) //nolint:gosec // it has no more
}
