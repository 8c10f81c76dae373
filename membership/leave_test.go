package membership

import (
	"context"
	"testing"
	"time"
)

// A member that gossip did not tell of a departure knows of it by the leaver's own notice.
func TestLeaveNoticeAlone(t *testing.T) {
	bubble(t, func(l *lab) {
		l.startAll(3)
		told := l.members["n1#1"]
		newDelegate(context.Background(), told.c).NotifyMsg([]byte(`{"leaving":"n3","b":1}`))
		l.powerOff(3, 1)
		l.until(time.Minute, "left", func() bool { return told.state("n3", 1) == Left })
	})
}
