package cli

import (
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/web"
)

const webLong = `Serve a live, read-only page with the nodes, checkpoints, recoveries and output of your
jobs, until Ctrl-C. In its timeline, the arrow keys move between events.

The page is served on the loopback interface only. The printed address contains a key:
anyone who has it sees what you see. From another machine, forward the port:

  ssh -N -L 41234:127.0.0.1:41234 login.example.org`

func newWeb(a *App) *cobra.Command {
	var port int
	cmd := &cobra.Command{
		Use:   "web",
		Short: "Show the cluster and its jobs in a browser",
		Long:  webLong,
		Args:  cmdline.Exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if port < 0 || port > 65535 {
				return cmdline.Usage("--port %d: not a port", port)
			}
			c, err := a.Client()
			if err != nil {
				return err
			}
			ln, err := web.Listen(cmd.Context(), port)
			if err != nil {
				return err
			}
			page := web.New(c)
			if _, err := fmt.Fprintln(a.Stdout, page.Address(ln)); err != nil {
				_ = ln.Close()
				return fmt.Errorf("print: %w", err)
			}
			if way := wayHere(a.Env.Get("SSH_CONNECTION"), ln); way != "" {
				a.Note("from your own machine: %s, then open this address there", way)
			}
			return page.Serve(cmd.Context(), ln)
		},
	}
	cmd.Flags().IntVar(&port, "port", 0, "port on this machine (default: any that is free)")
	return cmd
}

// wayHere returns the ssh command that forwards a port of this machine to the user's, "" if the user did not
// log in by ssh. connection is $SSH_CONNECTION: the client's address and port, then ours.
func wayHere(connection string, ln net.Listener) string {
	ends := strings.Fields(connection)
	at, ok := ln.Addr().(*net.TCPAddr)
	if len(ends) != 4 || !ok {
		return ""
	}
	host, err := os.Hostname()
	if err != nil {
		host = ends[2]
	}
	return fmt.Sprintf("ssh -N -L %d:127.0.0.1:%d %s", at.Port, at.Port, host)
}
