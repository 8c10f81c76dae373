package hosts

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Grow adds hosts to the cluster that was booted from this machine, or brings back hosts of
// that cluster whose node has ended, as after a reboot. It works like Boot, except that the
// other hosts' daemons are already running: they are reached as they are, and decide who is
// a member. When it fails, the hosts are as before.
//
// Expected errors: *apierror.Error, as for Boot.
func Grow(ctx context.Context, o Options) ([]control.Node, error) {
	b := newBoot(o)
	defer b.close()
	if err := b.find(ctx); err != nil {
		return nil, err
	}
	nodes, err := b.bringUp(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.roll.save(b.o); err != nil {
		return nil, err
	}
	return nodes, b.keep(ctx)
}

// find looks for the cluster that the hosts are to join. It may be any that was booted
// here, as long as it is the only one that lives. Its living hosts take part from now on.
func (b *boot) find(ctx context.Context) error {
	all, err := rolls(b.o)
	if err != nil {
		return apierror.New(apierror.Refused, "%w", err).WithExit(job.ExitConfig)
	}
	if len(all) == 0 {
		return apierror.New(apierror.Refused, "no cluster was booted from this machine: `lam grow` works where `lam boot` did, which alone can admit hosts").WithExit(job.ExitConfig)
	}
	files := slices.Sorted(maps.Keys(all))
	members, errs := b.living(ctx, all, files)
	b.hosts = append(b.hosts, slices.Concat(members...)...) // to be closed
	var silence error
	for i, file := range files {
		r := all[file]
		switch {
		case len(members[i]) == 0:
			silence = cmp.Or(silence, errs[i])
		case b.roll != nil:
			return apierror.New(apierror.Refused, "two clusters that were booted here live: set LAM_STATE_DIR for each of them, or remove %s, and %s cannot grow any more",
				file, job.NodeList(r.names())).WithExit(job.ExitConfig)
		default:
			b.roll = r
		}
	}
	if b.roll == nil {
		return apierror.New(apierror.Refused, "no node of the cluster is alive, `lam boot` starts a new one: %w", silence).WithExit(job.ExitNoNodes)
	}
	if err := b.passOver(); err != nil {
		return err
	}
	if b.roll.Version != b.o.Version {
		return apierror.New(apierror.Refused, "the cluster runs %s, this is %s: use the lam that booted it", b.roll.Version, b.o.Version).WithExit(job.ExitConfig)
	}
	b.o.RuntimeDir, b.o.StateDir = b.roll.RuntimeDir, b.roll.StateDir
	return nil
}

// othersMax is how long other clusters have to answer once one has: they may be gone for good,
// and some of their hosts with them.
const othersMax = 10 * time.Second

// living returns the members of each cluster, or the reason why it has none, in the order of files.
func (b *boot) living(ctx context.Context, all map[string]*roll, files []string) ([][]*host, []error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	members, errs := make([][]*host, len(files)), make([]error, len(files))
	nodeapi.AtMost(-1, len(files), func(i int) {
		if members[i], errs[i] = b.members(ctx, all[files[i]]); len(members[i]) > 0 {
			time.AfterFunc(othersMax, cancel)
		}
	})
	return members, errs
}

// passOver drops the hosts to be added whose node is already running, so that a list may name all hosts.
func (b *boot) passOver() error {
	var there []string
	all := slices.Clone(b.hosts)
	b.hosts = slices.DeleteFunc(b.hosts, func(h *host) bool {
		lives := !h.runs && slices.ContainsFunc(all, func(o *host) bool { return o.runs && o.entry.Host == h.entry.Host })
		if lives {
			there = append(there, h.entry.Host)
		}
		return lives
	})
	if !slices.ContainsFunc(b.hosts, func(h *host) bool { return !h.runs }) {
		return apierror.New(apierror.Refused, "%s: its node is there and lives: `lam nodes` lists it", strings.Join(there, ", ")).WithExit(job.ExitUsage)
	}
	for _, name := range there {
		b.say("%s: its node is there and lives", name)
	}
	return nil
}

// members calls hosts of a cluster, and returns those whose node is running; at most
// meshFull of them are hosts that are not to join. If there are none, the error says why.
func (b *boot) members(ctx context.Context, r *roll) ([]*host, error) {
	ctx, cancel := context.WithTimeout(ctx, lookMax)
	defer cancel()
	m := newBoot(b.o)
	m.o.RuntimeDir, m.o.StateDir, m.hosts = r.RuntimeDir, r.StateDir, nil
	for _, e := range r.Hosts {
		wanted := slices.ContainsFunc(b.hosts, func(h *host) bool { return !h.runs && h.entry.Host == string(e.Node) })
		if wanted || len(m.hosts) < meshFull {
			m.hosts = append(m.hosts, &host{entry: hostfile.Entry{Host: string(e.Node)}, addr: e.Addr})
		}
	}
	err := m.each(func(h *host) error {
		if err := m.call(ctx, h); err != nil {
			return err
		}
		if h.runs = h.facts.Cluster == r.Authority.Cluster; !h.runs {
			return apierror.New(apierror.Unavailable, "its node has ended")
		}
		return nil
	})
	var living []*host
	for _, h := range m.hosts {
		if h.runs {
			living = append(living, h)
		} else if h.s != nil {
			h.s.close()
		}
	}
	return living, err
}

// free refuses a host that has a node already.
func (b *boot) free(f Facts) error {
	switch {
	case b.roll == nil || f.Cluster == "": // a boot detects it by the ports
		return nil
	case f.Cluster == b.roll.Authority.Cluster:
		return apierror.New(apierror.Refused, "its node is there and lives: `lam nodes` lists it").WithExit(job.ExitUsage)
	}
	return apierror.New(apierror.Refused, "it is a node of another cluster; `lam halt` there ends that").WithExit(job.ExitConfig)
}
