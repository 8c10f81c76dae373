// Package mpi is what a pod knows of the MPI library of its ranks. The library is unaware of the
// pod: it speaks PMI (package pmi) when it starts and ends, and everything else is observed from
// outside.
//
//	barrier.go    the ranks meet those of other pods, through lamd
//	mesh.go       whether MPI_Init is over, so that a checkpoint can be taken
//	foreign.go    whether a rank uses a library that is not served here
//	finalize.go   the hang in MPI_Finalize under MPICH's own launcher
//
// The first three are about MPICH, whose ranks the pods start. Another MPI starts its ranks by
// its own launcher, which runs inside the job (mpi/remote). lamd/pod/DESIGN.md lists
// what a new library needs.
package mpi
