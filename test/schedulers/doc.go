// Package schedulers tests lam under batch systems other than one Slurm: Debian's Grid Engine and HTCondor, a
// stand-in for PBS, and several Slurm clusters.
// Each runs on a host of its own namespaces, which has only a loopback network. The results of
// disturbed jobs are compared with those of the same job without lam.
package schedulers
