package wait

import "testing"

func TestSignal(t *testing.T) {
	var s Signal
	s.Broadcast() // is not kept for later
	a, b := s.Next(), s.Next()
	if Closed(a) {
		t.Error("woken without a change")
	}
	if s.Broadcast(); !Closed(a) || !Closed(b) || Closed(s.Next()) {
		t.Error("a change does not wake exactly those who waited for it")
	}
}
