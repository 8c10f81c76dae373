// Package lease limits how long a pod may compute without hearing from the leader. At
// most one incarnation of a rank may compute, and a node that was cut off cannot be told
// to stop, so it must stop by itself.
//
// The supervisor gives every renewal to a Keeper, and Keeper.Run tells it what
// to do: stop the ranks when the lease has run out, let them go on when it was
// renewed after all, end the pod when its cluster does not come back. state.go is the
// rule, a pure function of the clock and the renewals. The clock is
// CLOCK_BOOTTIME, which goes on while the machine sleeps: a pod on a machine that
// wakes up late stops at once.
package lease
