package cmdline

import "github.com/spf13/cobra"

// The groups of lam --help. Each completes the heading "Commands ...".
const (
	GroupRun     = "that run a program"
	GroupShow    = "that show jobs"
	GroupControl = "that control a job"
	GroupCluster = "for a cluster"
	GroupTry     = "that try lampause"
)

// SetGroup puts commands into a group, and returns them.
func SetGroup(group string, commands ...*cobra.Command) []*cobra.Command {
	for _, c := range commands {
		c.GroupID = group
	}
	return commands
}
