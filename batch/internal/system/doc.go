// Package system talks to the batch system. It stores nothing of a program.
//
// A [System] is the job around this process: its identity, its time left and its next run. An [Allocation] is its
// hosts, how to start commands there, and how they look to the script. This package has the System of HTCondor, and of
// one that the user describes. Every other batch system is a [Scheduler] in a package below, which also submits jobs.
package system
