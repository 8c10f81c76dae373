// Package network keeps a failure in one pod from ending the ranks of the others. Shield hides the death of a rank, and
// Watch detects that other pods cannot be reached.
package network
