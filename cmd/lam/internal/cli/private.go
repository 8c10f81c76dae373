package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/api/private"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/base/version"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/hosts"
	"github.com/lampause/lampause/lamd/boot/local"
)

func newPrivate(a *App) *cobra.Command {
	return &cobra.Command{
		Use:    private.Command,
		Short:  "Hold a cluster for one job of mpirun",
		Hidden: true,
		Args:   cmdline.Exactly(),
		RunE:   func(cmd *cobra.Command, _ []string) error { return a.holdPrivate(cmd.Context()) },
	}
}

// privateCluster is a cluster in directories of its own, which its App speaks to.
type privateCluster struct {
	App
	dirs     paths.Dirs
	bootArgs string // of lam boot, for the same nodes
}

// holdPrivate boots a cluster, and halts it at the end of the standard input.
func (a *App) holdPrivate(ctx context.Context) error {
	var r private.Request
	if err := json.NewDecoder(a.Stdin).Decode(&r); err != nil {
		return cmdline.Usage("mpirun starts this command; to run a job, use mpirun")
	}
	signal.Notify(make(chan os.Signal, 1), unix.SIGPIPE) // nobody may read our messages any more
	needed, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // ends with the process
		defer cancel()
		_, _ = io.Copy(io.Discard, a.Stdin)
	}()
	p, err := a.newPrivateCluster(len(r.Hosts) > 0)
	var used []job.HostSlots
	if err == nil {
		used, err = p.boot(needed, r)
	}
	if err != nil {
		noNetwork := kernel.CanCheckpoint() == nil && kernel.ForbidsNetwork()
		return a.EmitJSON(private.Reply{Error: apierror.Of(err), NoNetwork: noNetwork})
	}
	if a.EmitJSON(private.Reply{Dirs: p.dirs, Hosts: used}) == nil {
		<-needed.Done()
	}
	return p.end(context.WithoutCancel(ctx))
}

func (a *App) newPrivateCluster(onHosts bool) (*privateCluster, error) {
	usual, err := paths.Host(a.Env)
	if err = cmp.Or(a.Config, err); err != nil {
		return nil, cmdline.WithExit(job.ExitConfig, err)
	}
	name := "run-" + strings.ToLower(rand.Text()[:6])
	p := &privateCluster{App: *a, dirs: paths.Dirs{Runtime: usual.Runtime + "-" + name, State: filepath.Join(usual.State, name)}}
	if a.Env.Get("LAM_RUNTIME_DIR") != "" { // its parent may not be the user's
		p.dirs.Runtime = filepath.Join(usual.Runtime, name)
	}
	if a.Env.Get("LAM_STATE_DIR") == "" && onHosts { // a home directory may be shared, and each host needs its own
		p.dirs.State = fmt.Sprintf("/var/tmp/lam-%d-%s", a.Env.UID, name)
	}
	own := map[string]string{"LAM_RUNTIME_DIR": p.dirs.Runtime, "LAM_STATE_DIR": p.dirs.State}
	p.Env.Get = func(key string) string { return cmp.Or(own[key], a.Env.Get(key)) }
	return p, nil
}

// boot returns the hosts of the job.
func (p *privateCluster) boot(ctx context.Context, r private.Request) ([]job.HostSlots, error) {
	lamd, err := p.Lamd()
	if err != nil {
		return nil, err
	}
	hostname, err := os.Hostname()
	if err != nil {
		return nil, fmt.Errorf("name of this machine: %w", err)
	}
	lookups, cancel := context.WithTimeout(ctx, private.LookupLimit)
	defer cancel()
	nodes, used := private.Nodes(r.Hosts, hostname, func(name string) bool { return private.IsHere(lookups, hostname, name) })
	if len(nodes) > 1 {
		return used, p.bootOn(ctx, lamd, nodes)
	}
	slots := max(r.Ranks, cmp.Or(nodes[0].Slots, runtime.NumCPU()))
	p.bootArgs = fmt.Sprintf("--local 1 --slots %d", slots)
	if _, err = local.Boot(ctx, local.Options{Dirs: p.dirs, Lamd: lamd, Nodes: 1, Spares: r.Spares, Slots: slots}); err != nil {
		_, _ = local.Halt(context.WithoutCancel(ctx), p.dirs, true) // the state directory; err says more
	}
	return nil, err
}

func (p *privateCluster) bootOn(ctx context.Context, lamd string, nodes []hostfile.Entry) error {
	ports, err := hosts.ParsePorts(cmp.Or(p.Env.Get("LAM_BATCH_PORTS"), cmdline.SharedPorts))
	if err != nil {
		return cmdline.WithExit(job.ExitConfig, fmt.Errorf("LAM_BATCH_PORTS: %w", err))
	}
	var names []string
	for _, e := range nodes {
		names = append(names, strings.TrimSuffix(fmt.Sprintf("%s:%d", e.Login(), e.Slots), ":0"))
	}
	p.bootArgs = "-H " + strings.Join(names, ",")
	_, err = hosts.Boot(ctx, hosts.Options{
		Hosts: nodes, Launcher: hosts.DefaultLauncher(), Lamd: lamd, Version: version.Build().String(), Wait: local.DefaultWait,
		Ports: ports, RuntimeDir: p.dirs.Runtime, StateDir: p.dirs.State, Say: func(string) {},
	})
	return err
}

// end halts the cluster, and keeps its state directory if a job can resume from there.
func (p *privateCluster) end(ctx context.Context) error {
	client, err := p.Client()
	if err != nil {
		return err
	}
	keep := p.vacate(ctx, client)
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	c, err := local.Read(p.dirs)
	if err != nil {
		return err
	}
	p.release(ctx)
	state := "LAM_STATE_DIR=" + usertext.ShellWord(p.dirs.State)
	if len(c.Hosts) == 0 {
		var done *local.Halted
		if done, err = local.Halt(ctx, p.dirs, !keep); err == nil {
			keep = done.KeptState != ""
		}
	} else {
		var missed []job.NodeID
		if _, missed, err = hosts.Halt(ctx, c.Dirs, c, client, !keep); len(missed) > 0 {
			p.Note("%[1]s could not be halted. Once it can be reached: LAM_RUNTIME_DIR=%[2]s %[3]s lam halt -H %[1]s",
				usertext.ShellWord(foldNodes(missed)), usertext.ShellWord(p.dirs.Runtime), state)
		}
		err = cmp.Or(err, local.ForgetAuthority(c)) // no host joins this cluster again
		_ = os.Remove(p.dirs.State)                 // fails if images are kept
	}
	if keep {
		p.Note("checkpoints are kept. To resume: export %s; lam boot %s; lam restart 1 --attach", state, p.bootArgs)
	}
	return err
}

// vacate checkpoints and stops the jobs that still run, and reports whether images may be of use.
func (p *privateCluster) vacate(ctx context.Context, client *control.Client) (keep bool) {
	const listLimit, checkpointLimit = 15 * time.Second, 30 * time.Minute
	listing, cancel := context.WithTimeout(ctx, listLimit)
	defer cancel()
	jobs, err := client.Jobs(listing)
	ctx, cancel = context.WithTimeout(ctx, checkpointLimit)
	defer cancel()
	for _, j := range jobs {
		keep = keep || j.ExitCode == nil || *j.ExitCode == job.ExitNoNodes || j.State == job.Failed && j.Epoch > 0
		if j.State.Final() {
			continue
		}
		if err := client.Do(ctx, j.Job, control.Vacate); err != nil {
			p.Note("job %v is stopped without a last checkpoint: %v", j.Job, err)
		}
	}
	return keep || err != nil
}
