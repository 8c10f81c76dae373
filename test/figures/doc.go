// Package figures keeps the manual's tables of measurements equal to the results in docs/evaluation.
//
// Its test fills the templates in testdata/tables.tmpl, and compares them with the marked passages of the
// pages; with -update it writes them. It refuses figures of fewer than three runs, of a busy machine, and
// of more than one kind of machine. Only the slowdown of a job of 20 minutes may be of one run, and says so. A table that
// is all of one result, and names its machine, may be of another.
//
// The package has no code of its own outside of its tests.
package figures
