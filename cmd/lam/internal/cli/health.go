package cli

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// healthFlags are the options of lam boot for the nodes' health check.
type healthFlags struct {
	command           string
	interval, timeout time.Duration
}

func (h *healthFlags) add(f *pflag.FlagSet) {
	f.StringVar(&h.command, "health", "", "shell `COMMAND` that checks each node; a node on which it fails is drained")
	f.Var(usertext.DurationFlag(&h.interval, nodeapi.HealthInterval), "health-interval", "pause between two health checks")
	f.Var(usertext.DurationFlag(&h.timeout, nodeapi.HealthTimeout), "health-timeout", "a health check that takes longer is killed, and has failed")
}

// daemonArgs returns the arguments by which daemons run the check.
func (h *healthFlags) daemonArgs(f *pflag.FlagSet) ([]string, error) {
	words := strings.Fields(h.command)
	switch {
	case len(words) == 0 && (f.Changed("health") || f.Changed("health-interval") || f.Changed("health-timeout")):
		return nil, cmdline.Usage("which health check? Give --health COMMAND")
	case len(words) == 0:
		return nil, nil
	case h.interval <= 0 || h.timeout <= 0:
		return nil, cmdline.Usage("--health-interval %v, --health-timeout %v: both must be positive", h.interval, h.timeout)
	case strings.HasPrefix(words[0], "./") || strings.HasPrefix(words[0], "../"):
		return nil, cmdline.Usage("--health %s: the check runs in / on each node; give its whole path", words[0])
	}
	return []string{"--health", h.command, "--health-interval", h.interval.String(), "--health-timeout", h.timeout.String()}, nil
}

// healthText is the column HEALTH of a node, "" if there is nothing to say.
func healthText(n control.Node) string {
	var parts []string
	if n.Unhealthy != "" && !n.Drained && n.State == "alive" {
		parts = append(parts, "ignored, as most nodes fail: "+n.Unhealthy)
	} else if n.Unhealthy != "" {
		parts = append(parts, n.Unhealthy)
	}
	if n.Unchecked != "" {
		parts = append(parts, "cannot be checked: "+n.Unchecked)
	}
	return strings.Join(parts, "; ")
}

// noteUnhealthy names the nodes that stay drained after lam drain --off.
func (a *App) noteUnhealthy(ctx context.Context, c *control.Client, asked []job.NodeID) {
	nodes, _ := c.Nodes(ctx) //nolint:errcheck // the order was carried out
	for _, n := range nodes {
		if n.Drained && n.Unhealthy != "" && slices.Contains(asked, n.Node) {
			a.Note("%s stays drained until it passes its health check: %s", n.Node, n.Unhealthy)
		}
	}
}
