package mpirun

import (
	"cmp"
	"slices"

	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/internal/api/private"
	"github.com/lampause/lampause/job"
)

// readHosts reads -host or the host file, which HYDRA_HOST_FILE may name, too, into
// o.hosts. It returns those that the job may use.
func (o *options) readHosts(environ []string) (hosts []job.HostSlots, err error) {
	file := cmp.Or(o.hostFile, getenv(environ, "HYDRA_HOST_FILE"))
	switch {
	case o.hostList != "":
		if o.hosts, err = hostfile.ParseList("-host", o.hostList); err != nil {
			return nil, fail(job.ExitUsage, "%w", err)
		}
	case file != "":
		if o.hosts, err = hostfile.Read(file); err != nil {
			return nil, fail(job.ExitConfig, "%w", err)
		}
	}
	if o.private {
		private.SetSparesAside(o.hosts, o.spares)
	}
	for _, e := range o.hosts {
		if !e.Unscheduled {
			hosts = append(hosts, job.HostSlots{Node: job.NodeID(e.Host), Slots: e.Slots, Spare: e.Spare})
		}
	}
	if len(hosts) == 0 && len(o.hosts) > 0 {
		return nil, fail(job.ExitConfig, "%s: every host has schedule=no; name one that runs ranks", file)
	}
	return hosts, nil
}

// checkMaxSlots refuses -ppn and -oversubscribe where they would pass a host's max_slots.
//
// Expected errors: *apierror.Error with job.ExitNoNodes.
func checkMaxSlots(hosts []hostfile.Entry, spec *job.Spec) error {
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(e hostfile.Entry) bool { return e.Spare || e.Unscheduled })
	left := spec.Processes()
	for i, e := range hosts {
		ranks := min(spec.PPN, left)
		if others := len(hosts) - i - 1; spec.MapBy == job.MapByNode {
			ranks = min(ranks, (left+others)/(others+1))
		}
		if e.Max > 0 && ranks > e.Max {
			return fail(job.ExitNoNodes, "%s would get %d ranks, but line %d of the host file says max_slots=%d; ask for fewer, or raise that", e.Host, ranks, e.Line, e.Max)
		}
		left -= ranks
	}
	return nil
}
