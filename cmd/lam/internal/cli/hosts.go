package cli

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/base/version"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/hosts"
	"github.com/lampause/lampause/lamd/boot/local"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// hostFlags name the hosts of a cluster, and how they are reached.
type hostFlags struct {
	file, list, launcher, net string
	ship                      bool
}

func (h *hostFlags) add(f *pflag.FlagSet) {
	f.StringVar(&h.file, "hostfile", "", "read the hosts from `FILE`")
	f.StringVarP(&h.list, "host", "H", "", "comma-separated `LIST` of hosts")
	f.StringVar(&h.launcher, "launcher", strings.Join(hosts.DefaultLauncher(), " "), "remote shell `COMMAND`")
	f.BoolVar(&h.ship, "ship", false, "copy lamd to the hosts temporarily")
	f.StringVar(&h.net, "net", "", "network between the hosts, such as 10.1.0.0/16 (default: the fastest that all of them share)")
}

func (h *hostFlags) given() bool { return h.file != "" || h.list != "" }

// options turns the flags into options of package hosts.
func (h *hostFlags) options(in *cmdline.Invocation) (hosts.Options, error) {
	o := hosts.Options{
		Launcher: strings.Fields(h.launcher), Ship: h.ship, Version: version.Build().String(),
		RuntimeDir: in.Env.Get("LAM_RUNTIME_DIR"), StateDir: in.Env.Get("LAM_STATE_DIR"),
		Say: func(line string) { in.Note("%s", line) },
	}
	var err error
	switch {
	case h.file != "" && h.list != "":
		return o, cmdline.Usage("--hostfile and -H both name the hosts: choose one")
	case h.file != "":
		o.Hosts, err = hostfile.Read(h.file)
	default:
		o.Hosts, err = hostfile.ParseList("--host", h.list)
	}
	if err != nil {
		return o, cmdline.WithExit(job.ExitConfig, err)
	}
	if len(o.Launcher) == 0 {
		return o, cmdline.Usage("--launcher: no command")
	}
	if h.net != "" {
		if o.Net, err = netip.ParsePrefix(h.net); err != nil {
			return o, cmdline.Usage("--net %q: not a network like 10.1.0.0/16", h.net)
		}
	}
	o.Lamd, err = in.Lamd()
	return o, err
}

// scraped returns the arguments by which daemons serve their metrics over TCP, none unless
// the option or a setting asks for that.
func (b *bootCommand) scraped() ([]string, error) {
	text, name, exit := b.metrics, "--metrics", job.ExitUsage
	if text == "" {
		text, name, exit = b.app.Env.Get("LAM_METRICS"), "LAM_METRICS", job.ExitConfig
	}
	if text == "" {
		return nil, nil
	}
	full := text
	if !strings.Contains(text, ":") {
		full = "127.0.0.1:" + text
	}
	at, err := netip.ParseAddrPort(full)
	if err != nil || at.Port() == 0 {
		return nil, cmdline.WithExit(exit, fmt.Errorf("%s %q: want PORT, or IP:PORT as in 0.0.0.0:7945", name, text))
	}
	if use := nodeapi.PortUse(int(at.Port())); use != "" {
		return nil, cmdline.WithExit(exit, fmt.Errorf("%s %q: the daemons have port %d for %s", name, text, at.Port(), use))
	}
	return []string{"--metrics", full}, nil
}

// bootHosts boots a cluster, and tells its daemons what the options of cmd say of them.
func (b *bootCommand) bootHosts(cmd *cobra.Command, o hosts.Options) error {
	for _, name := range []string{"fence-with", "orphan"} {
		if f := cmd.Flags().Lookup(name); f.Changed {
			o.Daemon = append(o.Daemon, "--"+name, f.Value.String())
		}
	}
	at, err := b.scraped()
	if err != nil {
		return err
	}
	o.Daemon = append(o.Daemon, at...)
	nodes, err := hosts.Boot(cmd.Context(), o)
	if err != nil {
		return err
	}
	return b.app.printer().showNodes(nodes)
}

const growLong = `Add hosts to a running cluster, or bring back hosts that were rebooted or lost their
daemon. A returning host keeps its role, and stays drained if it was. Jobs keep running,
and those that wait for a spare get one.

Run it where "lam boot" ran: only that machine can admit hosts. Repeat --ship if the
cluster was booted with it. If the cluster has lost its quorum, name all missing
hosts in one command.`

func newGrow(a *App) *cobra.Command {
	var spare bool
	var slots int
	var wait time.Duration
	var on hostFlags
	cmd := &cobra.Command{
		Use:     "grow [--spare] HOST...",
		Short:   "Add hosts to the cluster, or bring them back",
		Long:    growLong,
		Example: "  lam grow h3\n  lam grow --spare h5,h6",
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if on.list == "" {
				on.list = strings.Join(args, ",")
			} else if len(args) > 0 {
				return cmdline.Usage("-H and %s both name hosts: choose one", args[0])
			}
			if !on.given() {
				return cmdline.Usage("missing HOST: %s HOST...", cmd.CommandPath())
			}
			o, err := on.options(&a.Invocation)
			if err != nil {
				return err
			}
			if o.Slots, o.Wait = slots, wait; spare {
				o.Spares = len(o.Hosts)
			}
			nodes, err := hosts.Grow(cmd.Context(), o)
			if err != nil {
				return err
			}
			return a.printer().showNodes(nodes)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&spare, "spare", false, "keep new hosts free of ranks until one is lost")
	f.IntVar(&slots, "slots", 0, "ranks that fit on a host (default: the number of cores)")
	on.add(f)
	f.Var(usertext.DurationFlag(&wait, local.DefaultWait), "wait", "how long to wait for the hosts to be alive")
	return cmd
}

// haltHosts ends the cluster of hosts that this machine belongs to.
func (h *haltCommand) haltHosts(cmd *cobra.Command, c *local.Cluster) error {
	client, err := h.app.Client()
	if err != nil {
		return err
	}
	done, missed, err := hosts.Halt(cmd.Context(), c.Dirs, c, client, h.purge)
	for _, n := range missed {
		h.app.Note("%s could not be told: `lam halt -H %s` ends what it has, once it can be reached", n, n)
	}
	if file := c.Authority(c.ID); len(missed) > 0 {
		if _, serr := os.Stat(file); serr == nil { // the cluster was booted here
			h.app.Note("if that never happens, remove %s, or every `lam grow` will look for them", file)
		}
	}
	if err != nil {
		return err
	}
	if done.KeptState != "" {
		h.app.Note("images of jobs are kept in %s on each host (lam halt --purge removes them)", done.KeptState)
	}
	return nil
}
