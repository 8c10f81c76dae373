package hosts

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/local"
)

// Halt ends the cluster of which this machine is a node, from here: its daemons tell
// each other. It returns the nodes that could not be told, which is all others when the
// daemon here does not answer.
//
// Expected errors: those of local.Halt.
func Halt(ctx context.Context, d paths.Dirs, c *local.Cluster, client *control.Client, purge bool) (*local.Halted, []job.NodeID, error) {
	if err := trust.AuthorityFormat.CheckFile(c.Authority(c.ID)); errors.Is(err, statefile.ErrNewer) {
		return nil, nil, apierror.New(apierror.Refused, "%w", err).WithExit(job.ExitConfig)
	}
	done, err := client.Halt(ctx, control.Halt{Purge: purge})
	if err != nil {
		done.Nodes = 0
		all := c.Hosts
		if r, err := readRoll(c.Authority(c.ID)); err == nil { // the roll knows the hosts that were added later
			all = r.names()
		}
		for _, n := range all {
			if n != c.Nodes[0].Node {
				done.Missed = append(done.Missed, n)
			}
		}
	}
	here, err := local.Halt(ctx, d, purge) // waits for its end
	if errors.Is(err, local.ErrNoCluster) {
		here, err = &local.Halted{}, nil // it was faster
	}
	if err != nil {
		return nil, done.Missed, err
	}
	here.Nodes = max(done.Nodes, here.Nodes)
	if len(done.Missed) == 0 {
		return here, nil, local.ForgetAuthority(c)
	}
	if r, err := readRoll(c.Authority(c.ID)); err == nil { // it was booted here
		return here, done.Missed, r.strike(c.Authority(c.ID), func(n job.NodeID) bool { return !slices.Contains(done.Missed, n) })
	}
	return here, done.Missed, nil
}

// HaltAll ends what runs on a list of hosts, through the launcher: no matter who booted it,
// or whether its daemons are running.
//
// Expected errors: *apierror.Error, with a line for each host that may still have
// something.
func HaltAll(ctx context.Context, o Options, purge bool) error {
	b := newBoot(o)
	defer b.close()
	ctx, cancel := context.WithTimeout(ctx, lookMax)
	defer cancel()
	var mu sync.Mutex
	var ended []*host
	err := b.each(func(h *host) error {
		if err := b.call(ctx, h); err != nil {
			return err
		}
		var done local.Halted
		err := h.s.ask(ctx, doHalt, haltOrder{h.facts.Dirs, control.Halt{Purge: purge}}, &done)
		if err == nil && done.KeptState != "" {
			b.say("%s: images of jobs are kept in %s (--purge removes them)", h.entry.Host, done.KeptState)
		}
		if err == nil || apierror.CodeOf(err) == apierror.NoSuch {
			mu.Lock()
			defer mu.Unlock()
			ended = append(ended, h)
		}
		return err
	})
	return cmp.Or(err, forgetRolls(o, ended))
}
