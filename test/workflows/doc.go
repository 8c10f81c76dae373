// Package workflows runs the recipes of docs/workflows.md with the real tools, and compares their results
// with those of an undisturbed run without lampause.
//
// The programs of testdata record a phase, wait until it changes, and record it again. The test changes
// it once they were interrupted, so a program that starts again lacks the first phase in its result.
package workflows
