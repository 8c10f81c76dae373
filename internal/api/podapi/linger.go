package podapi

import "time"

// Linger is how long the processes of a pod in the hosts' network outlive its supervisor, stopped. They keep their
// connections open while the other pods stop.
const Linger = 500 * time.Millisecond

// InitLink is a symbolic link in the directory of such a pod. Its text is the pid of pod-init and its start time in ticks, by
// which a daemon finds a pod whose supervisor it has never met.
const InitLink = "init"
