package hosts

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
)

// roll is the record that only the booting machine keeps of a cluster: the authority that
// can admit hosts, and how daemons are started there. It is secret.
type roll struct {
	Format     statefile.Format `json:"format_version"`
	Authority  *trust.Authority `json:"authority"`
	Version    string           `json:"version"` // of the daemons
	RuntimeDir string           `json:"runtime_dir,omitempty"`
	StateDir   string           `json:"state_dir,omitempty"`
	Options    []string         `json:"options"` // of lamd run
	Hosts      []entered        `json:"hosts"`   // whether they live or not
}

type entered struct {
	Node job.NodeID `json:"node"`
	Addr netip.Addr `json:"addr"`
}

// enter adds a host, or gives it a new address.
func (r *roll) enter(node job.NodeID, addr netip.Addr) {
	i := slices.IndexFunc(r.Hosts, func(e entered) bool { return e.Node == node })
	if i < 0 {
		r.Hosts = append(r.Hosts, entered{Node: node})
		i = len(r.Hosts) - 1
	}
	r.Hosts[i].Addr = addr
}

func (r *roll) names() []job.NodeID {
	var out []job.NodeID
	for _, e := range r.Hosts {
		out = append(out, e.Node)
	}
	return out
}

// stateHere returns where this machine keeps rolls: on a disk of its own, as they are secret.
//
// Expected errors: the machine has no such disk.
func stateHere(o Options) (paths.Dirs, error) {
	f := Facts{UID: os.Geteuid()}
	if err := f.place(lookOrder{RuntimeDir: o.RuntimeDir, StateDir: o.StateDir}); err != nil {
		return f.Dirs, err
	}
	if len(f.Notes) > 0 {
		return f.Dirs, fmt.Errorf("%s is on a network, which is no place for a secret", f.State)
	}
	return f.Dirs, nil
}

// save keeps the roll where only the caller can read it.
func (r *roll) save(o Options) error {
	d, err := stateHere(o)
	if err != nil {
		return err
	}
	if err := paths.EnsurePrivate(d.State); err != nil {
		return err
	}
	return r.write(d.Authority(r.Authority.Cluster))
}

func (r *roll) write(file string) error {
	r.Format = trust.AuthorityFormat
	return r.Format.Replace(file, r)
}

// rolls returns the rolls of all clusters that were booted here, by file name.
func rolls(o Options) (map[string]*roll, error) {
	d, err := stateHere(o)
	if err != nil {
		return nil, nil //nolint:nilerr // save did not find a place either
	}
	files, err := filepath.Glob(d.Authority("*"))
	if err != nil {
		return nil, err
	}
	out := map[string]*roll{}
	for _, f := range files {
		if out[f], err = readRoll(f); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func readRoll(file string) (*roll, error) {
	r := &roll{}
	if err := trust.AuthorityFormat.Load(file, r); err != nil {
		return nil, err
	}
	if r.Authority == nil {
		return nil, fmt.Errorf("%s: no authority in it", file)
	}
	return r, nil
}

// strike takes out the hosts on which the cluster has ended. Once no host is left, the roll
// is no longer needed.
func (r *roll) strike(file string, ended func(job.NodeID) bool) error {
	r.Hosts = slices.DeleteFunc(r.Hosts, func(e entered) bool { return ended(e.Node) })
	if len(r.Hosts) == 0 {
		return os.Remove(file)
	}
	return r.write(file)
}

// forgetRolls strikes hosts that have nothing of any cluster any more.
func forgetRolls(o Options, ended []*host) error {
	all, err := rolls(o)
	if err != nil {
		return err
	}
	for file, r := range all {
		err = errors.Join(err, r.strike(file, func(n job.NodeID) bool {
			return slices.ContainsFunc(ended, func(h *host) bool { return h.entry.Host == string(n) })
		}))
	}
	return err
}
