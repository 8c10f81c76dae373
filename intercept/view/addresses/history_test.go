package addresses

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/sockhistory"
)

// Socket 1 gets two changes and connects. Socket 2 may have its history only if it surely has its options.
func TestHistoriesDifferInDoubt(t *testing.T) {
	const thread, other = 100, 101
	change := func(h *Histories, inode uint64) {
		h.noteChange(thread, inode, 7)
		h.noteChange(thread, inode, 8)
	}
	for name, story := range map[string]func(*Histories){
		"same":         func(h *Histories) { change(h, 2) },
		"other order":  func(h *Histories) { h.noteChange(thread, 2, 8); h.noteChange(thread, 2, 7) },
		"racing":       func(h *Histories) { h.noteChange(other, 2, 7); h.noteChange(thread, 2, 8); h.noteChange(other, 3, 7) },
		"forgotten":    func(h *Histories) { h.noteChange(thread, 2, 9); h.Fetch(nil); change(h, 2) },
		"crowded out":  func(h *Histories) { h.noteChange(thread, 2, 9); h.most = 1; h.find(3); h.most = 9; change(h, 2) },
		"reused inode": func(h *Histories) { change(h, 2); h.find(2).since = h.find(2).since.Add(-2 * inodeReuse) },
	} {
		h := NewHistories()
		story(h)
		change(h, 1)
		h.noteSetup(thread, 1, unix.SYS_CONNECT)
		h.noteSetup(thread, 2, unix.SYS_CONNECT)
		if got := h.Fetch([]uint64{1, 2}); !got[0].Connected() || !got[1].Connected() || (got[0] == got[1]) != (name == "same") {
			t.Errorf("%s: histories %x", name, got)
		}
		h.noteChange(thread, 2, 9)
		if got := h.Fetch([]uint64{2}); got[0] != sockhistory.Unknown {
			t.Errorf("%s: history %x, although the last change may not have been made yet", name, got)
		}
	}
}
