package socket

// guard takes a duplicate of fd for c, if one is wanted. Precondition: mu is held.
func (h *Hosted) guard(c *jobConn, fd int) (err error) {
	if h.guarding {
		c.guardKey, err = h.guards.add(fd)
	}
	return err
}

// Guard sets whether connections outlive the processes that have them, so that the other ends do not notice a death.
// Those that exist get their guards at the next freeze; turning Guard off drops all at once.
func (h *Hosted) Guard(on bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.guarding = on; on {
		return nil
	}
	return h.guards.dropAll()
}

// Closed lists the guarded connections that no process has any more: they were closed, or their processes have died.
func (h *Hosted) Closed() []uint64 { return h.guards.listClosed() }

// LetGo drops the guards of connections that Closed has listed, so that the other ends see them end.
func (h *Hosted) LetGo(closed []uint64) error { return h.guards.drop(closed) }

// LetGoUnheld drops the guards of the connections that the last Scan has found in no process. Their other ends can be
// captured only once they have seen the end of the stream.
func (h *Hosted) LetGoUnheld() error { return h.guards.dropMissing() }
