// Package slurmtest runs a real Slurm cluster inside one machine for a test: a
// slurmctld, a munged and two nodes, n1 and n2, with the programs that the
// distribution has installed, or those of another Version. LAM_TEST_SLURM=24.11 chooses that
// for all tests.
//
// Machines are hosts of package sitetest, and every run of a job has another $TMPDIR.
//
// Every daemon lives in namespaces of its own, so that a node is a machine as
// far as a job can tell: it has a host name, pids, System V IPC, /tmp and
// /dev/shm that no other node has, and all of them are new when it is switched
// on again. Only Cluster.Dir is shared, and what lies outside of /tmp. Whatever
// runs on a node ends at once when it is switched off, when the test ends, and also when
// the test's process is killed.
//
// All share one network, and nothing of Slurm runs as root: as root the tests start it,
// and the jobs, as another user, else as their own.
//
// StartSite boots as many nodes as wanted, set up as sites do it: each has a network and
// control groups of its own, and slurmd runs as root there. Tests share one such site,
// and their scenarios (stories) run in parallel.
package slurmtest
