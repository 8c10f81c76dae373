package sockopt

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// Socket is a socket whose options are read or set.
type Socket struct {
	Sys    *kernel.Sys
	FD     int
	Kind   Kind
	Family int    // AF_INET, AF_INET6, AF_UNIX, AF_NETLINK, AF_PACKET
	Known  *Known // may be nil
	New    bool   // nothing has set its options but Write and Finish, once each; for Known
}

// Read returns the options, without those that this kernel does not know. why is not
// empty when there is one that cannot come back.
func (s Socket) Read() (o image.SocketOptions, why string, err error) {
	values, err := s.read(options(), make([]value, 0, 80))
	if err == nil {
		values, err = s.read(others(), values)
	}
	if err == nil {
		values, err = s.readTimes(values)
	}
	if err != nil {
		return o, "", err
	}
	o.Options = s.Known.share(values)
	o.Settings, why, err = s.readSettings()
	return o, why, err
}

// Numbers returns the options of Read that are restored exactly. It omits buffer sizes, which a host
// may limit, and times, which a host rounds to its ticks.
func (s Socket) Numbers() (map[string]int, error) {
	values, err := s.read(options(), nil)
	return s.Known.share(values), err
}

func (s Socket) read(list []option, to []value) ([]value, error) {
	for i := range list {
		o := &list[i]
		if !o.applies(s.Kind, s.Family) {
			continue
		}
		if v, err := s.number(o); err == nil {
			to = append(to, value{o, v})
		} else if !Unknown(err) {
			return nil, fmt.Errorf("option %s: %w", o.name, err)
		}
	}
	return to, nil
}

func (s Socket) number(o *option) (int, error) {
	v, err := s.Sys.SockInt(s.FD, o.level, o.opt)
	if o.byteWide {
		v = int(int8(v)) //nolint:gosec // it has no more
	}
	return v, err
}

// Unknown reports whether an error of getsockopt(2) or setsockopt(2) says that a socket
// of its kind, or this kernel, has no such option.
func Unknown(err error) bool {
	return errors.Is(err, unix.ENOPROTOOPT) || errors.Is(err, unix.EOPNOTSUPP)
}

// Keys of times.
const (
	linger   = "linger"      // seconds; -1: off
	rcvTimeo = "rcvtimeo_us" // 0: none
	sndTimeo = "sndtimeo_us"
)

// times are the options that are no plain numbers in the kernel: SO_LINGER, and then the timeouts.
var times = sync.OnceValue(func() []*option {
	return []*option{{name: linger}, {name: rcvTimeo, opt: unix.SO_RCVTIMEO}, {name: sndTimeo, opt: unix.SO_SNDTIMEO}}
})

func (s Socket) readTimes(to []value) ([]value, error) {
	on, sec, err := s.Sys.SockLinger(s.FD)
	if err != nil {
		return nil, fmt.Errorf("option %s: %w", linger, err)
	}
	if !on {
		sec = -1
	}
	to = append(to, value{times()[0], sec})
	for _, o := range times()[1:] {
		us, err := s.Sys.SockTimeout(s.FD, o.opt)
		if err != nil {
			return nil, fmt.Errorf("option %s: %w", o.name, err)
		}
		to = append(to, value{o, int(us)})
	}
	return to, nil
}

// Write sets what the socket must have before its queues are filled. Sizes of buffers,
// SO_REUSEADDR is left to the caller.
func (s Socket) Write(want image.SocketOptions) error {
	if err := s.checkNames(want); err != nil {
		return err
	}
	if err := s.write(want.Options, false); err != nil {
		return err
	}
	if v, ok := want.Options[maxSeg]; ok && s.Kind == Listen && v > 0 {
		// The kernel's default cannot be distinguished from a value that the program set. A value that
		// the kernel rejects cannot have been set by the program.
		_ = s.set(&option{name: maxSeg, level: unix.IPPROTO_TCP, opt: unix.TCP_MAXSEG}, v)
	}
	if v, ok := want.Options[linger]; ok && (v >= 0 || !s.New) {
		if err := s.Sys.SetSockLinger(s.FD, v >= 0, max(v, 0)); err != nil {
			return fmt.Errorf("option %s: %w", linger, err)
		}
	}
	for _, o := range times()[1:] {
		if v, ok := want.Options[o.name]; ok && (v != 0 || !s.New) {
			if err := s.Sys.SetSockTimeout(s.FD, o.opt, int64(v)); err != nil {
				return fmt.Errorf("option %s: %w", o.name, err)
			}
		}
	}
	return s.writeDevice(want.Settings)
}

// checkNames refuses options that only a newer release knows.
func (s Socket) checkNames(want image.SocketOptions) error {
	known := names()
	for name := range want.Options {
		if !known[name] {
			return image.Unknown("socket option %q", name)
		}
	}
	for name := range want.Settings {
		if !known[name] && !slices.ContainsFunc(slices.Collect(maps.Keys(s.byteOptions())), func(o option) bool { return o.name == name }) {
			return image.Unknown("socket option %q", name)
		}
	}
	return nil
}

// names are the keys that do not depend on the socket.
var names = sync.OnceValue(func() map[string]bool {
	known := map[string]bool{linger: true, rcvTimeo: true, sndTimeo: true, device: true, filter: true, groups: true, sticky: true}
	for _, o := range slices.Concat(options(), others(), interfaces()) {
		known[o.name] = true
	}
	return known
})

// Quiet resets, until Finish, the options that would change or hold back messages
// while the queues of a live socket are filled.
func (s Socket) Quiet() error {
	plain := map[string]int{}
	for _, o := range options() {
		if o.late {
			plain[o.name] = o.plain
		}
	}
	if err := s.write(plain, true); err != nil {
		return err
	}
	return s.writeSettings(nil)
}

// Finish sets what Write leaves out, when the queues are full.
func (s Socket) Finish(want image.SocketOptions) error {
	if err := s.write(want.Options, true); err != nil {
		return err
	}
	if err := s.writeDevice(want.Settings); err != nil {
		return err
	}
	return s.writeSettings(want.Settings)
}

func (s Socket) write(want map[string]int, late bool) error {
	list, values := options(), make([]value, 0, 64)
	for i := range list {
		o := &list[i]
		if o.late != late || !o.applies(s.Kind, s.Family) {
			continue
		}
		if v, ok := want[o.name]; ok {
			values = append(values, value{o, v})
		}
	}
	if s.New && s.Known != nil {
		return s.Known.writeNew(s, values)
	}
	_, err := s.setAll(values)
	return err
}

// setAll returns the values that differed.
func (s Socket) setAll(values []value) (differed []value, _ error) {
	for _, v := range values {
		if s.has(v) {
			continue
		}
		if err := s.force(v); err != nil {
			return nil, err
		}
		differed = append(differed, v)
	}
	return differed, nil
}

// set sets an option only when it differs, which avoids the need for privilege in many cases.
func (s Socket) set(o *option, want int) error {
	_, err := s.setAll([]value{{o, want}})
	return err
}

func (s Socket) has(v value) bool {
	have, err := s.number(v.option)
	return err == nil && have == v.n
}

func (s Socket) force(v value) error {
	if err := s.Sys.SetSockInt(s.FD, v.level, v.opt, v.n); err != nil && !Unknown(err) {
		return fmt.Errorf("option %s to %d: %w", v.name, v.n, err)
	}
	return nil
}

// All sets every option, the size of buffers and SO_REUSEADDR included. It is for
// sockets whose queues are filled.
func (s Socket) All(want image.SocketOptions) error {
	if err := s.Write(want); err != nil {
		return err
	}
	if err := s.Buffers(want); err != nil {
		return err
	}
	if err := s.Number(ReuseAddr, want.Options[ReuseAddr]); err != nil {
		return err
	}
	return s.Finish(want)
}

// Buffers gives the buffers their size, as far as it is permitted.
func (s Socket) Buffers(want image.SocketOptions) error {
	for name, opt := range map[string]int{SndBuf: unix.SO_SNDBUF, RcvBuf: unix.SO_RCVBUF} {
		v, ok := want.Options[name]
		if !ok {
			continue
		}
		if have, err := s.Sys.SockInt(s.FD, unix.SOL_SOCKET, opt); err == nil && have == v {
			continue
		}
		if err := s.Sys.SetSockInt(s.FD, unix.SOL_SOCKET, opt, v/2); err != nil { // the kernel doubles it
			return fmt.Errorf("option %s to %d: %w", name, v, err)
		}
	}
	return nil
}

// Number sets one option that Write leaves to the caller, when it differs.
func (s Socket) Number(name string, want int) error {
	list := others()
	for i := range list {
		if list[i].name == name {
			return s.set(&list[i], want)
		}
	}
	return fmt.Errorf("option %s: %w", name, unix.ENOPROTOOPT)
}
