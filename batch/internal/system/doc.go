// Package system talks to the batch system from within one of its jobs: Slurm, PBS, Grid Engine, HTCondor, or one
// that the user describes. It stores nothing of a program.
package system
