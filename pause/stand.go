package pause

import "context"

// Memory that has no room for a copy and that no fork preserves is written from the frozen processes
// themselves. Without Config.Hold the caller writes before it resumes. The image of a job needs the marks
// that Resume brings, so there Resume does all else, and the ranks linger: they stay frozen until the
// image is written or another step is taken. A brake alone would not do, as anybody may send SIGCONT.

// mayStand reports whether the processes may be kept frozen for as long as an image is written.
func (c *Config) mayStand() bool { return c.Backing == BackingDisk || c.Hold != nil }

// mustStand reports whether the tentative epoch is nowhere but in the frozen processes.
func (p *Pod) mustStand() bool {
	return p.tentative != nil && p.tentative.stands() != "" && !p.state.Written
}

// linger is endStall for ranks that stay frozen.
func (p *Pod) linger() error {
	p.lingers = true
	return p.closeInventory()
}

// endLinger resumes ranks that linger.
func (p *Pod) endLinger(ctx context.Context) error {
	if !p.lingers {
		return nil
	}
	return p.endStall(ctx)
}

// hold records that the processes must stay frozen until the image is written, and why.
func (s *snapshot) hold(reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.standing == "" {
		s.standing = reason
	}
}

// stands returns why the processes must stay frozen; "" when they need not.
func (s *snapshot) stands() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.standing
}

// letGo stops reading from processes that are about to resume and, if all is set, from forked copies too.
func (s *snapshot) letGo(all bool) {
	for _, p := range s.contents() {
		if src, ok := p.(*source); ok && (all || src.held) {
			src.free()
		}
	}
}
