package pid1

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestOffsets(t *testing.T) {
	const second = int64(time.Second)
	for _, c := range []struct {
		own, want string
		to, now   Clocks
	}{
		{"monotonic           0         0\nboottime            0         0\n", "monotonic 7 5\nboottime -7 0\n", Clocks{9*second + 5, 1}, Clocks{2 * second, 7*second + 2}},
		// Within another namespace: one whose clocks are 10.5 s ahead, and 1 s behind.
		{"monotonic 10 500000000\nboottime -1 0\n", "monotonic 9 700000000\nboottime -1 10000000\n", Clocks{second, 1}, Clocks{9 * second / 5, 0}},
		{"monotonic 1\n", "", Clocks{}, Clocks{}},
		{"realtime 0 0\n", "", Clocks{}, Clocks{}},
	} {
		if got, err := offsets(c.own, c.to, c.now); got != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%q: %q (%v), want %q", c.own, got, err, c.want)
		}
	}
}

// TestClocksNotPermitted: where clocks cannot be set, only a step back is told,
// and only what says that they cannot is taken for it.
func TestClocksNotPermitted(t *testing.T) {
	if _, err := os.Stat("/proc/self/timens_offsets"); err != nil {
		t.Skipf("no time namespaces here: %v", err)
	}
	ours, theirs := pair(t)
	c := NewClient(ours)
	received := make(chan struct{})
	go func() { defer close(received); c.Receive(nil); c.Close() }()
	told := make(chan error, 1)
	go func() {
		for _, no := range []unix.Errno{unix.EINVAL, unix.ENOSPC, unix.EIO} {
			var r request
			_, err := receive(theirs, &r)
			if err == nil {
				err = send(theirs, message{ID: r.ID, Error: "time namespace: " + no.Error(), Errno: int(no)})
			}
			if err != nil {
				told <- err
				return
			}
		}
		closeAll([]int{theirs})
		told <- nil
	}()
	ahead := now()
	ahead.BoottimeNS += int64(3 * time.Hour)
	if note, err := c.SetClocks(t.Context(), ahead); err != nil || !strings.Contains(note, "go back by 3h0m0s") || !strings.Contains(note, "invalid argument") {
		t.Errorf("%q (%v)", note, err)
	}
	if note, err := c.SetClocks(t.Context(), Clocks{1, 1}); err != nil || note != "" {
		t.Errorf("a step ahead: %q (%v)", note, err)
	}
	if note, err := c.SetClocks(t.Context(), ahead); !errors.Is(err, unix.EIO) || note != "" {
		t.Errorf("not understood: %q (%v)", note, err)
	}
	if err := <-told; err != nil {
		t.Error(err)
	}
	<-received
}
