// Package network controls what enters and leaves the network of a pod. The supervisor is in the
// pod's network namespace, which its user namespace owns. So everything here works without root, and
// stays in force even when supervisor and ranks die together.
//
// Link connects the pod to the other pods, and can be cut: a pod that may not compute must not send.
// Watch detects that other pods cannot be reached. Shield holds back the FIN and RST packets of a
// rank that died, so that ranks in other pods do not abort.
package network
