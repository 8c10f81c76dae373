package hosts

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/lampause/lampause/journal/trial"
	"github.com/lampause/lampause/lamd/doctor"
)

// cureFiles is the remedy for file systems on which files are not rolled back.
const cureFiles = "run jobs whose files matter on another file system. Mounts need locks between hosts, " +
	"which nolock and local_lock (NFS) or localflock (Lustre) take away"

// TryFiles has the hosts change files of a directory concurrently, and reports whether such files are
// rolled back there. No new pass starts after the duration long. It leaves nothing on the hosts.
func TryFiles(ctx context.Context, o Options, dir string, long time.Duration) []Finding {
	b := newBoot(o)
	defer b.close()
	refused := make([]error, len(b.hosts))
	ways := make([]trial.Way, len(b.hosts))
	for i, h := range b.hosts {
		ways[i] = trial.Way{Host: h.entry.Host, Do: func(ctx context.Context, o trial.Order) (a trial.Answer, err error) {
			if refused[i] == nil {
				err = h.s.ask(ctx, doTry, o, &a)
			}
			if ctx.Err() != nil {
				refused[i] = err // the session is over
			}
			return a, cmp.Or(err, refused[i])
		}}
	}
	if all := b.agents(ctx); len(all) > 0 {
		return all
	}
	var all []Finding
	for _, f := range trial.Run(ctx, dir, long, ways) {
		r := doctor.Result{Check: f.Check, Status: doctor.OK, Detail: f.Detail}
		if f.Why != "" {
			r.Status, r.Detail, r.Cure = doctor.Missing, f.Why, cureFiles
			if f.Check == trial.Place {
				r.Cure = "name a directory in which you may write"
			}
		}
		all = append(all, Finding{f.Host, r})
	}
	return all
}

// agents starts an agent on each host, and returns a finding for each host where that fails.
func (b *boot) agents(ctx context.Context) (missing []Finding) {
	ctx, stop := context.WithTimeout(ctx, lookMax)
	defer stop()
	errs := make([]error, len(b.hosts))
	_ = b.each(func(h *host) error {
		errs[slices.Index(b.hosts, h)] = b.call(ctx, h)
		return nil
	})
	for i, h := range b.hosts {
		if h.s == nil || !h.s.heard {
			missing = append(missing, finding(h, checkAccess, errs[i]))
		}
	}
	return missing
}
