package commands

import (
	"errors"
	"os"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/slurm"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/hosts"
)

// newHeir is the command that a node of lam srun runs when lam srun is gone before its program has ended.
func newHeir(in *cmdline.Invocation) *cobra.Command {
	var requeue, silent bool
	cmd := &cobra.Command{
		Use: "heir NODE OUTPUT MESSAGES STORED [" + hosts.Leaving + "]", Hidden: true, Args: cobra.RangeArgs(4, 5),
		Short: "Follow the program of a lam srun that is gone to its end",
		RunE: func(cmd *cobra.Command, args []string) error {
			h := slurm.Heir{Allocation: NewAllocation(in), Script: job.NodeID(args[0]), Output: args[1], Dir: args[3]}
			own := in.Stderr
			in.Stderr = heirLog{&h, args[2]}
			defer func() { in.Stderr = own }() // its errors are for the agent
			var err error
			if h.Client, err = in.Client(); err != nil {
				return err
			}
			if h.Client.Old = false; silent {
				return h.CheckSilent(cmd.Context(), len(args) == 5)
			}
			if requeue {
				return h.Requeue(cmd.Context(), len(args) == 5)
			}
			return h.Run(cmd.Context(), len(args) == 5)
		},
	}
	cmd.Flags().BoolVar(&requeue, "requeue", false, "the program is the batch script: store it and requeue the job")
	cmd.Flags().BoolVar(&silent, "silent", false, "NODE or the cluster does not answer: find out whether Slurm has lost NODE")
	return cmd
}

// heirLog appends to the file of a job's messages. That is opened only for a message, as the job may have renamed it.
type heirLog struct {
	heir *slurm.Heir
	path string
}

func (l heirLog) Write(text []byte) (int, error) {
	f, err := l.heir.Create(l.path, os.O_APPEND)
	if err != nil {
		return 0, err
	}
	n, err := f.Write(text)
	return n, errors.Join(err, f.Close())
}
