// Package scripts is the differential test of batch scripts on a real Slurm. Each script of testdata/jobs
// runs undisturbed under sbatch, and with faults under lampause.
//
// A comment in the script lists its faults, each with the point at which a program waits for it:
//
//	# faults: preempt@relax.1 requeue@relax.2
//
// The kinds are in faults_test.go, the points in testdata/solve.c. "# spares: N" adds nodes as spares,
// "# status: N" is an exit status other than 0, and "# task: N" is the array task that suffers the faults.
// "# next nodes: N..." are the nodes of the run after each fault. With "# sets aside" a rollback may keep lines.
package scripts
