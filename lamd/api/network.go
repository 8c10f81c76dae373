package api

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/netprobe"
	"github.com/lampause/lampause/scheduler"
)

// chooseNetwork replaces job.NetworkAuto where the cluster has two networks, and refuses the hosts' network where it
// cannot work. notice is for the user. The scheduler refuses a network that the nodes do not offer.
func (a *API) chooseNetwork(ctx context.Context, spec *job.Spec) (notice string, err error) {
	st := a.cfg.State()
	offered := offeredNetwork(st)
	if offered == "" || spec.Network == job.NetworkTap {
		return "", nil
	}
	pods, _ := scheduler.Place(st, spec) // the submission reports a lack of room
	label := job.Label{Batch: spec.BatchJob}
	option := label.Either("--network", "--lam-network")
	if offered == job.NetworkHost || spec.Network == job.NetworkHost {
		o := a.probeNetwork(ctx, len(pods))
		if o != nil && offered == job.NetworkTap {
			o.Remedy += ", or use " + option + " tap"
		}
		return "", refuseFor(o, "the job cannot use the hosts' network")
	}
	if spec.Network = job.NetworkTap; !a.cfg.PreferHostNetwork || len(pods) == 1 { // one pod sends nothing through the switch
		return "", nil
	}
	if o := a.probeNetwork(ctx, len(pods)); o != nil {
		return fmt.Sprintf("messages between nodes take the slower switch (%s tap), as %s; for full speed, %s", option, o.Reason, o.Remedy), nil
	}
	spec.Network = job.NetworkHost
	return "", nil
}

// checkNetwork refuses the restart of a job whose connections could not be made again.
func (a *API) checkNetwork(ctx context.Context, j *scheduler.Job) error {
	if !j.Spec.InHostNetwork() || offeredNetwork(a.cfg.State()) == "" {
		return nil
	}
	o := a.probeNetwork(ctx, len(j.Pods))
	if o != nil { // a short outage must not cost a batch job its run
		o = a.probeNetwork(ctx, len(j.Pods))
	}
	return refuseFor(o, "the job keeps its checkpoint, but needs the hosts' network, in which it began")
}

// refuseFor refuses a job that has no other network, if there is an obstacle for certain.
func refuseFor(o *netprobe.Obstacle, refusal string) error {
	if o == nil || o.Uncertain {
		return nil
	}
	return apierror.New(apierror.Refused, "%s: %s; %s", refusal, o.Reason, o.Remedy).WithExit(job.ExitConfig)
}

// offeredNetwork returns the network of the nodes if they can run a job in the hosts' network, else "".
func offeredNetwork(st *scheduler.State) string {
	if open := st.OpenNodes(); len(open) > 0 && (open[0].Network == job.NetworkTap || open[0].Network == job.NetworkHost) {
		return open[0].Network
	}
	return ""
}

// probeNetwork tries all nodes, as a recovery may bring a job to any of them.
func (a *API) probeNetwork(ctx context.Context, pods int) *netprobe.Obstacle {
	var nodes []job.NodeID
	for _, n := range a.cfg.State().OpenNodes() {
		if addr, _ := netip.ParseAddr(n.Addr); !addr.Is4() || addr.IsLoopback() { // else it is not IPv4
			return &netprobe.Obstacle{Reason: fmt.Sprintf("%s has the address %s", n.ID, n.Addr), Remedy: "give each node an IPv4 address outside the loopback"}
		}
		nodes = append(nodes, n.ID)
	}
	return netprobe.Run(ctx, nodes, func(ctx context.Context, node job.NodeID, q netprobe.Request) (r netprobe.Reply, err error) {
		if pods == 1 {
			q.Ports = nil // no firewall concerns it
		}
		err = a.cfg.Peers.Call(ctx, node, http.MethodPost, netprobe.Path, q, &r)
		return r, err
	})
}
