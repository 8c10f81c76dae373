package slurmjob

import (
	"context"
	"slices"

	"github.com/lampause/lampause/batch/internal/nodes"
	"github.com/lampause/lampause/job"
)

// launch is Cluster for a command that starts tasks itself. The job has a pod for each node but the spares,
// with that node's name, and the command runs once, in the first.
//
// Expected errors: as Cluster.
func (a *Allocation) launch(ctx context.Context, argv []string, spares int, options []string) (*OnNodes, error) {
	n, err := a.Cluster(ctx, Command{Program: argv, PerNode: 1}, spares, nil)
	if err != nil {
		return nil, err
	}
	v, err := viewOf(n.placed.ranks, a.Env.Get)
	if err != nil {
		return nil, err
	}
	for i := range n.placed.hosts {
		n.placed.hosts[i].Slots = slices.Max(v.tasks) // a spare can stand in for any node
		if i < len(v.tasks) {
			n.placed.hosts[i].Slots = v.tasks[i]
		}
	}
	n.view, n.placed.ranks, n.placed.moved = &v, v.totalTasks(), v.moved
	n.Args, n.Command = slices.Concat(options, a.NoSpare(), []string{"--launcher", job.LauncherNone, "--"}), argv
	n.adoptPlacement(ctx)
	return n, nil
}

// Script is launch for the batch script itself. The command is the program that Start gets.
//
// Expected errors: as Cluster.
func (a *Allocation) Script(ctx context.Context, spares int, options []string) (*OnNodes, error) {
	n, err := a.launch(ctx, nodes.AnyProgram(), spares, options)
	if err == nil {
		n.Script = true
	}
	return n, err
}
