package wishes

// Here returns the socket name at which programs announce that they take part from now on; name is
// that of their [Requests]. A caller that listens there with [Hear] need not look for such
// programs before the first announcement. A restarted program does not announce itself again.
func Here(name string) string { return name + ".here" }
