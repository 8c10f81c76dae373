// Package hosts boots a cluster of real hosts. The booting command has an agent on each
// of them, through ssh or another launcher, and nothing else: no installation is needed
// there but the program itself.
//
//	lam boot ---ssh---> lamd agent ---> lamd host (pid 1 of the node) ---> lamd run
//	         ---ssh---> lamd agent ...
//
// It looks at all hosts first, chooses the network between them and tries it, port by port,
// and only then starts daemons. Their identities (package trust) travel on the agents'
// standard input. Until all nodes are alive every host undoes its changes if anything
// fails, even if the booting command or its launcher is killed.
package hosts

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/local"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Options of Boot.
type Options struct {
	Hosts      []hostfile.Entry
	Spares     int      // this many of the last hosts are spares, besides those marked in the list
	Slots      int      // ranks per host where the list does not say, 0 = its cores
	Launcher   []string // command before the host's name, default DefaultLauncher
	Lamd       string   // path of the program, here and on the hosts
	Ship       bool     // the hosts do not have it: it is copied to them
	Version    string   // of this program
	Net        netip.Prefix
	Ports      Ports    // range from which the cluster takes free ports; none: the default ports
	RuntimeDir string   // on all hosts, "" = their default
	StateDir   string   // likewise
	Daemon     []string // more arguments of lamd run
	Wait       time.Duration
	Say        func(string) // progress, a line each
	Told       func()       // for Hold: the batch system wants the nodes to end; the caller must end them

	// LaunchAll, if set, replaces Launcher and Ship. It is a command that runs its arguments once on every host,
	// with its own environment, and with the host's name in SLURMD_NODENAME.
	LaunchAll []string

	// StartOn, if set, replaces all three. It returns the command that runs argv on a host, and ends with it. That
	// need not pass on streams or variables: the agent reads its credentials in SharedDir, which all hosts see.
	StartOn   func(host string, argv []string) []string
	SharedDir string
}

// DefaultLauncher is ssh without any prompts.
func DefaultLauncher() []string {
	return []string{"ssh", "-o", "BatchMode=yes", "-o", "ConnectTimeout=10"}
}

// Bounds of a boot. The times count from the last step of any host, as a launcher may have to queue behind others.
const (
	lookMax     = 60 * time.Second
	startMax    = 60 * time.Second
	callsAtOnce = 32
	// meshFull is the number of hosts up to which each tries to reach all others; among
	// more, each tries that many.
	meshFull  = 32
	pollEvery = 100 * time.Millisecond
	skewMax   = 5 * time.Second
)

// boot is the state of one Boot.
type boot struct {
	o     Options
	hosts []*host
	ports portList
	speed job.Speed // of the network between the hosts
	roll  *roll     // of the cluster that the hosts are to join, nil for a new one

	stalled  []string      // as in lookOrder
	starters []*starter    // of agents that connect back; none: the agents talk through their launchers
	advanced chan struct{} // see advance
	refused  bool          // a host has answered that it cannot take part

	saying sync.Mutex // serialises o.Say
}

// host is one host of a boot.
type host struct {
	entry hostfile.Entry
	spare bool
	s     *session
	facts Facts
	addr  netip.Addr
	boot  job.Boot // of the node that was started there
	runs  bool     // its node was there before

	shipped string // directory there that was made for the program, "" for none
}

// Boot starts a cluster and returns when every node is alive in the view of every
// daemon. When it fails, or ctx ends first, nothing is left on any host.
//
// Expected errors: *apierror.Error, with a line for each host that cannot take part.
func Boot(ctx context.Context, o Options) ([]control.Node, error) {
	b := newBoot(o)
	if !slices.ContainsFunc(b.hosts, func(h *host) bool { return !h.spare }) {
		return nil, apierror.New(apierror.Refused, "%d hosts, and all of them spares: no host is left for ranks", len(b.hosts)).WithExit(job.ExitUsage)
	}
	defer b.close()
	nodes, err := b.bringUp(ctx)
	if err != nil {
		return nil, err
	}
	_ = forgetRolls(b.o, b.hosts) // of clusters that ended without this machine's knowledge
	if err := b.roll.save(b.o); err != nil {
		b.say("`lam grow` will not be able to add hosts: %v", err)
	}
	if err := b.keep(ctx); err != nil {
		return nil, err
	}
	if here, err := thisMachine(); err == nil && !slices.ContainsFunc(b.hosts, func(h *host) bool { return h.facts.Machine == here }) {
		b.say("this machine is none of the hosts: mpirun and lam work on %s and the others", b.hosts[0].entry.Host)
	}
	return nodes, nil
}

// bringUp starts nodes on the hosts that have none, and returns all when they are alive.
func (b *boot) bringUp(ctx context.Context) ([]control.Node, error) {
	if err := b.look(ctx); err != nil {
		return nil, err
	}
	if err := b.connect(ctx); err != nil {
		return nil, err
	}
	if err := b.start(ctx); err != nil {
		return nil, err
	}
	nodes, err := b.await(ctx)
	if err == nil {
		err = b.drainUnscheduled(ctx, &nodes)
	}
	return nodes, err
}

// keep lets the nodes that were started live on.
func (b *boot) keep(ctx context.Context) error {
	if err := b.started(func(h *host) error { return h.s.ask(ctx, doKeep, nil, nil) }); err != nil {
		return fmt.Errorf("%w\n  the other hosts run: `lam halt` ends them", err)
	}
	return nil
}

func newBoot(o Options) *boot {
	b := &boot{o: o, advanced: make(chan struct{}, 1)}
	for i, e := range o.Hosts {
		b.hosts = append(b.hosts, &host{entry: e, spare: e.Spare || i >= len(o.Hosts)-o.Spares})
	}
	return b
}

// close ends all sessions.
func (b *boot) close() {
	nodeapi.AtMost(-1, len(b.hosts), func(i int) {
		if s := b.hosts[i].s; s != nil {
			s.close()
		}
	})
	patience := goodbyeMax
	if slices.ContainsFunc(b.hosts, func(h *host) bool { return h.s == nil || !h.s.ending.Load() }) {
		patience = acknowledgeMax // a starter may wait for a host that is dead
	}
	nodeapi.AtMost(-1, len(b.starters), func(i int) { b.starters[i].close(patience) })
}

// say reports progress to the user.
func (b *boot) say(format string, args ...any) {
	b.saying.Lock()
	defer b.saying.Unlock()
	b.o.Say(fmt.Sprintf(format, args...))
}

// each runs a function for all hosts concurrently, and returns an error with a line for
// every host that failed, nil for none.
func (b *boot) each(do func(*host) error) error {
	errs := make([]error, len(b.hosts))
	nodeapi.AtMost(callsAtOnce, len(b.hosts), func(i int) {
		if errs[i] = do(b.hosts[i]); errs[i] == nil {
			b.advance()
		}
	})
	return b.refusal(errs)
}

// started is like each, but skips the hosts whose nodes were already running.
func (b *boot) started(do func(*host) error) error {
	return b.each(func(h *host) error {
		if h.runs {
			return nil
		}
		return do(h)
	})
}

// refusal joins what went wrong, by host. Its code is Unavailable if hosts were only lost or silent, or if a batch job
// may get other hosts that are like the rest.
func (b *boot) refusal(errs []error) error {
	var lines []string
	exit, code := 0, apierror.Unavailable
	for i, err := range errs {
		if err != nil {
			lines = append(lines, fmt.Sprintf("%s: %v", b.hosts[i].entry.Host, err))
			exit = max(exit, apierror.ExitCode(err))
			if apierror.CodeOf(err) != apierror.Unavailable {
				code, b.refused = apierror.Refused, true
			}
		}
	}
	if b.o.Told != nil && len(lines) < len(b.hosts) {
		code = apierror.Unavailable
	}
	switch len(lines) {
	case 0:
		return nil
	case 1:
		return apierror.New(code, "%s", lines[0]).WithExit(exit)
	}
	return apierror.New(code, "%d of %d hosts cannot take part:\n  %s", len(lines), len(b.hosts), strings.Join(lines, "\n  ")).WithExit(exit)
}

// call starts the agent of a host and has it inspect the host.
func (b *boot) call(ctx context.Context, h *host) error {
	here, err := thisMachine()
	switch {
	case b.starters != nil:
		err = nil
	case err == nil && here.Hostname == h.entry.Host && filepath.Base(b.o.Launcher[0]) == "ssh":
		err = h.startAgent(ctx, nil, b.o.Lamd) // many sites forbid logins from a host to itself
	case b.o.Ship:
		var exe string
		if exe, err = b.ship(ctx, h); err == nil {
			h.shipped = filepath.Dir(exe)
			err = h.startAgent(ctx, b.launcherTo(h), exe, Shipped)
		}
	default:
		err = h.startAgent(ctx, b.launcherTo(h), b.o.Lamd)
	}
	if err != nil {
		return err
	}
	h.s.told = b.o.Told
	order := lookOrder{RuntimeDir: b.o.RuntimeDir, StateDir: b.o.StateDir, Movable: b.o.Told != nil, Stalled: b.stalled}
	order.Rota = rotaOf(slices.Index(b.hosts, h), len(b.hosts))
	return h.s.ask(ctx, doLook, order, &h.facts)
}

// fits refuses a host that cannot have a node.
func (b *boot) fits(f Facts) error {
	switch {
	case f.Version != b.o.Version:
		return apierror.New(apierror.Refused, "its lamd is %s, this one %s; install the same on all hosts, or use --ship", f.Version, b.o.Version).WithExit(job.ExitConfig)
	case f.FreeBytes < filesys.LowSpace:
		return apierror.New(apierror.NoSpace, "the disk of %s is full (%d MB free); make room, or set LAM_STATE_DIR to a directory on another one",
			f.State, f.FreeBytes>>20).WithExit(job.ExitConfig)
	}
	return nil
}

// look calls all hosts, and judges what they say.
func (b *boot) look(ctx context.Context) error {
	ctx, cancel := b.whileAdvancing(ctx, lookMax)
	defer cancel()
	if b.o.LaunchAll != nil || b.o.StartOn != nil {
		addrs, err := ownAddresses()
		if err == nil {
			err = b.callAll(ctx, addrs)
		}
		if err != nil {
			return err
		}
	}
	err := b.started(func(h *host) error {
		sent := time.Now()
		if err := b.call(ctx, h); err != nil {
			return err
		}
		if err := b.free(h.facts); err != nil {
			return err
		}
		if err := b.fits(h.facts); err != nil {
			return err
		}
		b.say("%s: %d cores, Linux %s", h.entry.Host, h.facts.Cores, h.facts.Kernel)
		for _, n := range h.facts.Notes {
			b.say("%s: %s", h.entry.Host, n)
		}
		if off := skew(sent, h.facts); off != "" {
			b.say("%s: %s (%s)", h.entry.Host, off, clockCure)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return b.refusal(b.alike())
}

const clockCure = "`timedatectl set-ntp true` sets it"

// skew describes the clock offset of a host that was asked at the given time, "" if there
// is none. Nothing here depends on the clock, but make(1) and people do.
func skew(asked time.Time, f Facts) string {
	there := time.UnixMilli(f.ClockMS)
	if off := max(asked.Sub(there), time.Until(there)); off > skewMax {
		return fmt.Sprintf("its clock is %v off: times of files will differ between hosts", off.Round(time.Second))
	}
	return ""
}

// alike refuses hosts that do not fit together, each with an error at its index.
func (b *boot) alike() []error {
	errs := make([]error, len(b.hosts))
	first := map[string]*host{}
	for i, h := range b.hosts {
		if uid := b.hosts[0].facts.UID; h.facts.UID != uid {
			errs[i] = apierror.New(apierror.Refused, "you are uid %d there, and uid %d on %s: files would belong to somebody else", h.facts.UID, uid, b.hosts[0].entry.Host).WithExit(job.ExitConfig)
		}
		machine := fmt.Sprint(h.facts.Machine, h.facts.Links)
		if same := first[machine]; same != nil {
			errs[i] = apierror.New(apierror.Refused, "it is the same machine as %s; name it once, with more slots", same.entry.Host).WithExit(job.ExitConfig)
		}
		first[machine] = h
	}
	return errs
}

// connect finds a network over which every host reaches the others.
func (b *boot) connect(ctx context.Context) error {
	ways, err := b.ways(ctx)
	if err != nil {
		return err
	}
	var first error
	for _, w := range slices.Repeat(ways, reachTries) {
		err := b.try(ctx, w)
		if err == nil {
			b.say("network: %s", w.describe())
			if b.roll != nil {
				return nil // they know their speed, and their ports are in use
			}
			if b.speed = b.measure(ctx); b.speed != (job.Speed{}) {
				b.say("TCP between the hosts: %v", b.speed)
			}
			return nil
		}
		if ctx.Err() != nil || !errors.Is(err, errUnreached) {
			return err
		}
		if len(ways) > 1 {
			b.say("not over %s: %v", w.describe(), err)
		}
		first = cmp.Or(first, err)
	}
	return apierror.New(apierror.Unavailable, "%w", first).WithExit(job.ExitNoNodes)
}

// ways lists the networks that may connect the hosts, the best first.
func (b *boot) ways(ctx context.Context) ([]network, error) {
	facts := make([]Facts, len(b.hosts))
	named := make([]netip.Addr, len(b.hosts))
	_ = b.each(func(h *host) error {
		i := slices.Index(b.hosts, h)
		facts[i], named[i] = h.facts, h.addr
		if !h.runs {
			named[i] = lookup(ctx, h.entry.Host)
		}
		return nil
	})
	ways := slices.DeleteFunc(networks(facts, named, b.o.Net), func(w network) bool {
		for i, h := range b.hosts {
			if h.runs && w.addrs[i] != h.addr {
				return true // daemons stay where they are
			}
		}
		return false
	})
	if len(ways) == 0 {
		return nil, apierror.New(apierror.Refused, "the hosts share no network that is known here; --net 10.0.0.0/16 names the one to use").WithExit(job.ExitConfig)
	}
	return ways, nil
}

// lookup returns the address that a name resolves to from here, if any.
func lookup(ctx context.Context, host string) netip.Addr {
	ctx, cancel := wait.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	all, err := net.DefaultResolver.LookupNetIP(ctx, "ip4", host)
	if err != nil || len(all) == 0 {
		return netip.Addr{}
	}
	return all[0].Unmap()
}

// errUnreached marks a network that does not connect all hosts.
var errUnreached = errors.New("may have to pass a firewall between them")

// try gives the hosts their addresses in a network, and has them reach each other there.
func (b *boot) try(ctx context.Context, w network) error {
	ctx, cancel := b.whileAdvancing(ctx, lookMax)
	defer cancel()
	for i, h := range b.hosts {
		h.addr = w.addrs[i]
	}
	word := rand.Text()
	if err := b.occupy(ctx, word); err != nil {
		return err
	}
	missed := make([][]unreached, len(b.hosts))
	err := b.each(func(h *host) error {
		i := slices.Index(b.hosts, h)
		order := reachOrder{Word: word, Ports: b.ports}
		for k := 1; k < len(b.hosts) && k <= meshFull; k++ {
			o := b.hosts[(i+k)%len(b.hosts)]
			to := local.Node{Node: job.NodeID(o.entry.Host), Addr: o.addr}
			switch {
			case !o.runs:
				order.Others = append(order.Others, to)
			case !h.runs:
				order.Daemons = append(order.Daemons, to)
			}
		}
		return h.s.ask(ctx, doReach, order, &missed[i])
	})
	if err != nil {
		return err
	}
	for i, all := range missed {
		for _, m := range all {
			to := b.hosts[slices.IndexFunc(b.hosts, func(h *host) bool { return job.NodeID(h.entry.Host) == m.Node })]
			return fmt.Errorf("%s does not reach %s at %v, port %s: %s; TCP and UDP ports %v %w", b.hosts[i].entry.Host, m.Node, to.addr, m.Port, m.Why, b.o.Ports.usual(), errUnreached)
		}
	}
	return nil
}

// found creates the certificate authority of a new cluster.
func (b *boot) found() error {
	authority, err := trust.Found()
	if err != nil {
		return err
	}
	b.roll = &roll{
		Authority: authority, Version: b.o.Version, RuntimeDir: b.o.RuntimeDir, StateDir: b.o.StateDir,
		Options: append([]string{"--tcp", b.speed.String(), "--port", strconv.Itoa(b.ports.TCP[0])}, b.o.Daemon...),
	}
	return nil
}

// start makes the identities and starts all daemons.
func (b *boot) start(ctx context.Context) error {
	ctx, cancel := b.whileAdvancing(ctx, startMax)
	defer cancel()
	join := b.roll != nil
	if !join {
		if err := b.found(); err != nil {
			return err
		}
	}
	var peers []string
	for _, h := range b.hosts {
		b.roll.enter(job.NodeID(h.entry.Host), h.addr)
		peers = append(peers, h.entry.Host+"="+h.addr.String())
	}
	names, all := b.roll.names(), strings.Join(peers, ",")
	return b.started(func(h *host) error {
		id, err := b.roll.Authority.Admit(job.NodeID(h.entry.Host), h.addr)
		if err != nil {
			return err
		}
		return h.s.ask(ctx, doStart, local.HostConfig{
			Dirs: h.facts.Dirs, Lamd: h.facts.Lamd, Identity: id, Peers: all, Hosts: names,
			Spare: h.spare, Slots: cmp.Or(h.entry.Slots, b.o.Slots), Options: b.roll.Options, Shipped: h.shipped, Join: join, Held: b.o.Told != nil,
		}, &h.boot)
	})
}
