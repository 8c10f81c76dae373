// Package nodes is the engine of package carry on several nodes: it boots a cluster on the hosts of a
// system.Allocation for each run, and has mpirun run the program there. It knows no batch system.
package nodes
