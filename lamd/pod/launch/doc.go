// Package launch starts the processes of a pod and tracks them until they end.
//
// The supervisor's side is Processes: it starts pod-init, and through it the ranks, in namespaces of
// their own; it sends signals, stops the ranks (Holds), and reports how each one ended. pod-init's
// side is RunInit, which is pid 1 of the pod.
package launch
