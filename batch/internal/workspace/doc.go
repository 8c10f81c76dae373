// Package workspace chooses a program's temporary and scratch directories in each run, and those that its
// journal covers.
package workspace
