// Package network controls what enters and leaves the network of a pod. The supervisor is
// in the network namespace of the pod, which its user namespace owns: all here works
// without root, and holds also when supervisor and ranks die at once.
//
// Link is the way to the other pods, which can be cut: a pod that may not compute
// must not talk. Watch detects that other pods cannot be reached. Shield holds back the
// FIN and RST packets of a rank that died, so that ranks in other pods do not abort.
package network
