// Package trips has the MPI program with which the benchmarks and lam doctor measure messages.
package trips

import _ "embed"

// Source is the program in C. Its first comment says what it prints.
//
//go:embed program/trips.c
var Source []byte
