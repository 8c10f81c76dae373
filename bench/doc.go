// Package bench holds the programs that lampause is shown and measured with,
// and what runs and times them: the eight NAS programs in C and MPI (bench/nas), a program with a chosen
// memory size and dirty rate, others that time messages, files and their own pauses (bench/mpi), a
// Cluster, the own launchers of MPICH and Open MPI (Library), and statistics. Suite
// compares the runtime with its performance targets (./run bench); the packages below are
// lam bench, whose commands are in cmd/lam-bench.
//
// Everything runs through the same commands that users type; only power-offs and
// the CPU time of daemons use lamd/boot/local. It refuses to measure with more ranks
// than cores, where busy polling makes every figure meaningless.
package bench
