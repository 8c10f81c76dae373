package commands

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/slurmjob"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/hosts"
)

// newHeir is the command that another node of a job runs when lam is gone from the batch host before its program has ended.
func newHeir(in *cmdline.Invocation) *cobra.Command {
	var silent bool
	cmd := &cobra.Command{
		Use: "heir NODE MESSAGES STORED [" + hosts.Leaving + "]", Hidden: true, Args: cobra.RangeArgs(3, 4),
		Short: "Store the program of a batch host that has died, and requeue its job",
		RunE: func(cmd *cobra.Command, args []string) error {
			h := slurmjob.Heir{Allocation: NewAllocation(in), Script: job.NodeID(args[0]), Dir: args[2]}
			own := in.Stderr
			in.Stderr = heirLog{args[1], filepath.Join(in.Env.Get("SLURM_SUBMIT_DIR"), filepath.Base(args[1])), os.DevNull}
			defer func() { in.Stderr = own }() // its errors are for the agent
			var err error
			if h.Client, err = in.Client(); err != nil {
				return err
			}
			if h.Client.Old = false; silent {
				return h.CheckSilent(cmd.Context(), len(args) == 4)
			}
			return h.Requeue(cmd.Context(), len(args) == 4)
		},
	}
	cmd.Flags().BoolVar(&silent, "silent", false, "NODE or the cluster does not answer: find out whether Slurm has lost NODE")
	return cmd
}

// heirLog appends a job's messages to the first of some files that can be opened: a directory may have existed only on
// the lost node. It is opened only for a message, as the job may have renamed it.
type heirLog []string

func (l heirLog) Write(text []byte) (n int, err error) {
	for _, path := range l {
		var f *os.File
		if f, err = os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644); err == nil {
			n, err = f.Write(text)
			return n, errors.Join(err, f.Close())
		}
	}
	return 0, err
}
