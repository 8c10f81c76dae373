package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/socket"
)

// Origin is the node on which a program without a network of its own has started. On another node the program
// keeps its names. An address that is lost has the substitute that restored sockets get: the names resolve to
// that, and bind(2) and connect(2) take it in the place of the old one.
type Origin struct {
	Hostname  string       `json:"hostname"`
	Names     []string     `json:"names"`               // the canonical one first
	Resolved  []netip.Addr `json:"resolved,omitempty"`  // the addresses of Hostname
	Addresses []netip.Addr `json:"addresses,omitempty"` // of its interfaces
	// Services are the TCP ports at which others listened there, such as Slurm's controller. They do not move.
	Services []uint16 `json:"services,omitempty"`
	// Lost are the Addresses that some run has lacked. Sockets keep their substitutes even back on the first node.
	Lost []netip.Addr `json:"lost,omitempty"`
}

// resolveLimit bounds the wait for a name service.
const resolveLimit = 2 * time.Second

// Here describes this node. alias, unless empty, is its name in the batch system.
func Here(ctx context.Context, alias string) (*Origin, error) {
	name, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	canonical, resolved := resolve(ctx, name)
	o := &Origin{Hostname: name, Resolved: resolved, Services: procfs.ListeningPorts()}
	short, _, _ := strings.Cut(name, ".")
	for _, n := range []string{canonical, name, short, alias} {
		if n != "" && !slices.Contains(o.Names, n) {
			o.Names = append(o.Names, n)
		}
	}
	own, _ := net.InterfaceAddrs() // where that is forbidden, the program does not learn them either
	for _, a := range own {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
			o.Addresses = append(o.Addresses, p.Addr())
		}
	}
	return o, nil
}

// resolve looks a name up as the C library does, which knows more sources than Go's resolver.
func resolve(ctx context.Context, name string) (canonical string, addrs []netip.Addr) {
	ctx, cancel := context.WithTimeout(ctx, resolveLimit)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "/usr/bin/getent", "ahosts", name).Output() // a node need not have an entry
	for line := range strings.Lines(string(out)) {
		var address, kind string
		_, _ = fmt.Sscan(line, &address, &kind, &canonical) // only the first line has the name
		if a, err := netip.ParseAddr(address); err == nil && !a.IsLinkLocalUnicast() && !slices.Contains(addrs, a) {
			addrs = append(addrs, a)
		}
	}
	return canonical, addrs
}

// Arrive adds the addresses that this node lacks to Lost, and reports whether a sandbox here needs o.
func (o *Origin) Arrive(ctx context.Context) (moved bool, err error) {
	for _, a := range o.Addresses {
		here, err := kernel.New(nil).HasAddress(a)
		if err != nil && !errors.Is(err, unix.EAFNOSUPPORT) {
			return false, fmt.Errorf("look for address %v: %w", a, err)
		}
		if !here && !slices.Contains(o.Lost, a) {
			o.Lost = append(o.Lost, a)
		}
	}
	if len(o.Lost) > 0 && !slices.ContainsFunc(o.Resolved, netip.Addr.IsGlobalUnicast) { // its services need one
		_, public := resolve(ctx, o.Hostname)
		o.Resolved = append(o.Resolved, slices.DeleteFunc(public, netip.Addr.IsLoopback)...)
	}
	name, err := os.Hostname()
	return name != o.Hostname || len(o.Lost) > 0, err
}

// now returns the address that takes the place of a.
func (o *Origin) now(a netip.Addr) netip.Addr {
	if slices.Contains(o.Lost, a) {
		return socket.Substitute(a)
	}
	return a
}

// named returns the addresses to which the names lead.
func (o *Origin) named() (all []netip.Addr) {
	for _, a := range o.Resolved {
		if a.IsLoopback() || slices.Contains(o.Addresses, a) && !o.Resolved[0].IsLoopback() {
			all = append(all, o.now(a))
		}
	}
	if len(all) == 0 {
		all = append(all, netip.AddrFrom4([4]byte{127, 0, 1, 1}))
	}
	return all
}

// redirect implements handlers.Init.Redirect.
func (o *Origin) redirect(at netip.AddrPort, connects bool) netip.AddrPort {
	a, port := at.Addr(), at.Port()
	if !connects || !slices.Contains(o.Services, port) {
		return netip.AddrPortFrom(o.now(a), port)
	}
	first := a
	if i := slices.IndexFunc(o.Resolved, func(r netip.Addr) bool { return r.Is4() && !r.IsLoopback() }); i >= 0 &&
		a.Is4() && a != netip.AddrFrom4([4]byte{127, 0, 0, 1}) && slices.Contains(o.named(), a) {
		first = o.Resolved[i]
	}
	if here := netip.AddrPortFrom(o.now(a), port); here.Addr() == first || socket.Listens(here) {
		return here
	}
	return netip.AddrPortFrom(first, port)
}

// mount gives the sandbox the names.
func (o *Origin) mount() error {
	if o.Hostname != "" {
		if err := unix.Sethostname([]byte(o.Hostname)); err != nil {
			return fmt.Errorf("set hostname: %w", err)
		}
	}
	site, err := os.ReadFile(etcHosts)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the name service gives the old addresses, which are redirected
	}
	if err != nil && !errors.Is(err, fs.ErrPermission) {
		return err
	}
	var text []byte
	for _, a := range o.named() {
		text = fmt.Appendln(text, a, strings.Join(o.Names, " "))
	}
	return coverWithCopies(map[string][]byte{etcHosts: append(text, hostsWithout(string(site), func(_, name string) bool { return among(o.Names, name) })...)})
}
