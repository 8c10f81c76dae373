package solo

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/pause"
)

// terminal gives our terminal, if there is one, the settings of the image's terminal: the program set
// them once and relies on them. The window size is not changed; if it differs, resized is true and the
// program must be sent SIGWINCH. back undoes the settings.
func terminal(m *image.Manifest) (back func(), resized bool) {
	back = func() {}
	for i := range m.Descriptions {
		want := m.Descriptions[i].Terminal
		if want == nil {
			continue
		}
		for n, name := range pause.StdioNames() {
			if m.Descriptions[i].External != name {
				continue
			}
			old, err := unix.IoctlGetTermios(n, unix.TCGETS)
			if err != nil {
				continue // a file or pipe now
			}
			set := *old
			set.Iflag, set.Oflag, set.Cflag, set.Lflag, set.Line = want.Iflag, want.Oflag, want.Cflag, want.Lflag, want.Line
			copy(set.Cc[:], want.Cc)
			if err := unix.IoctlSetTermios(n, unix.TCSETS, &set); err != nil {
				continue // in the background: the shell's user decides
			}
			size, err := unix.IoctlGetWinsize(n, unix.TIOCGWINSZ)
			resized = err == nil && (size.Row != want.Rows || size.Col != want.Cols)
			return func() { _ = unix.IoctlSetTermios(n, unix.TCSETSW, old) }, resized //nolint:errcheck // it may be gone
		}
	}
	return back, false
}

// foregroundOf returns a process of the terminal's foreground group, or the root process when that is not known.
func foregroundOf(m *image.Manifest, pids map[int]int, root int) int {
	for i := range m.Processes {
		if p := &m.Processes[i]; p.Foreground && p.Terminal == 0 && pids[p.PID] != 0 {
			return pids[p.PID]
		}
	}
	return pids[root]
}
