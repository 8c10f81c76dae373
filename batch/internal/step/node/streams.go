package node

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// streams connects the standard streams of a node's tasks to srun or to files.
type streams struct {
	agent   *agent
	launch  *Launch
	input   *broadcast
	files   map[string]*os.File // for output; each is opened, and emptied, once
	copiers errgroup.Group
}

func newStreams(a *agent, l *Launch) *streams {
	input := newBroadcast(func(n int) { a.Send(Report{Consumed: n}) })
	return &streams{agent: a, launch: l, input: input, files: map[string]*os.File{}}
}

// connect returns a task's three streams. The caller closes them, also after an error.
func (s *streams) connect(t Task) ([]*os.File, error) {
	stdin, err0 := s.stdin(t.Stdin)
	stdout, err1 := s.output(t.Stdout, t.Label, true)
	stderr, err2 := s.output(t.Stderr, t.Label, false)
	return []*os.File{stdin, stdout, stderr}, cmp.Or(err0, err1, err2)
}

func (s *streams) stdin(path string) (*os.File, error) {
	if path != "" {
		return os.Open(path)
	}
	r, w, err := os.Pipe()
	if err == nil {
		s.input.subscribe(w)
	}
	return r, err
}

func (s *streams) output(path, label string, isStdout bool) (*os.File, error) {
	var to io.Writer = relay{s.agent, isStdout}
	if path != "" {
		f, err := s.open(path)
		if err != nil {
			return nil, err
		}
		if label == "" {
			return OpenOutput(path, true, 0o666)
		}
		to = f
	}
	channel := os.Pipe
	if s.launch.Unbuffered && isStdout {
		channel = terminal
	}
	r, w, err := channel()
	if err != nil {
		return nil, err
	}
	s.copiers.Go(func() error {
		defer r.Close()
		return copyLines(to, r, label, s.launch.Unbuffered)
	})
	return w, nil
}

func (s *streams) open(path string) (*os.File, error) {
	if f := s.files[path]; f != nil {
		return f, nil
	}
	if s.launch.MakeDirs {
		MakeParent(path)
	}
	f, err := OpenOutput(path, s.launch.Append, 0o666)
	if err == nil {
		s.files[path] = f
	}
	return f, err
}

// MakeParent creates the directory of an output file, if it can. Opening the file reports what is wrong.
func MakeParent(path string) { _ = os.MkdirAll(filepath.Dir(path), 0o755) }

// OpenOutput opens a file of --output or --error, and empties it unless keep is set.
//
// Expected errors: those of open(2).
func OpenOutput(path string, keep bool, mode os.FileMode) (*os.File, error) {
	flags := os.O_WRONLY | os.O_CREATE | os.O_APPEND
	if !keep {
		flags |= os.O_TRUNC
	}
	return os.OpenFile(path, flags, mode)
}

// drained returns a channel that is closed when all output has been passed on.
func (s *streams) drained() <-chan struct{} {
	done := make(chan struct{})
	go func() {
		_ = s.copiers.Wait() // close returns it
		close(done)
	}()
	return done
}

// close reports output that could not be written.
func (s *streams) close() error {
	err := s.copiers.Wait()
	for _, f := range s.files {
		err = cmp.Or(err, f.Close())
	}
	return err
}

// relay sends what is written to srun.
type relay struct {
	agent    *agent
	isStdout bool
}

// Write implements io.Writer.
func (r relay) Write(b []byte) (int, error) {
	if r.isStdout {
		r.agent.Send(Report{Stdout: b})
	} else {
		r.agent.Send(Report{Stderr: b})
	}
	return len(b), nil
}

// Longer lines are passed on in pieces. Slurm labels each piece as a line.
const (
	maxLine         = 16 << 10
	maxLabelledLine = 1024
)

// copyLines copies whole lines, so that those of different tasks do not mix.
func copyLines(to io.Writer, from io.Reader, label string, unbuffered bool) error {
	size := maxLine
	if label != "" {
		size = maxLabelledLine
	}
	buffer, held := make([]byte, size), 0
	for ended := false; !ended; {
		n, err := from.Read(buffer[held:])
		held, ended = held+n, err != nil // a terminal ends with EIO
		ready := bytes.LastIndexByte(buffer[:held], '\n') + 1
		if unbuffered || ended || ready == 0 && held == size {
			ready = held
		}
		if ready > 0 {
			if _, err := to.Write(labelled(buffer[:ready], label)); err != nil {
				return err
			}
			held = copy(buffer, buffer[ready:held])
		}
	}
	return nil
}

func labelled(text []byte, label string) (out []byte) {
	if label == "" {
		return text
	}
	for line := range bytes.Lines(text) {
		out = append(append(out, label...), line...)
	}
	if out[len(out)-1] != '\n' {
		out = append(out, '\n')
	}
	return out
}

// terminal is like os.Pipe, but the writer sees a terminal, so that its C library flushes every line.
func terminal() (r, w *os.File, err error) {
	master, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return os.Pipe() // output only comes later
	}
	r = os.NewFile(uintptr(master), "/dev/ptmx")
	number, err1 := unix.IoctlGetUint32(master, unix.TIOCGPTN)
	modes, err2 := unix.IoctlGetTermios(master, unix.TCGETS)
	if err = errors.Join(err1, err2, unix.IoctlSetPointerInt(master, unix.TIOCSPTLCK, 0)); err == nil {
		modes.Oflag &^= unix.OPOST
		err = unix.IoctlSetTermios(master, unix.TCSETS, modes)
	}
	if err == nil {
		w, err = os.OpenFile("/dev/pts/"+strconv.Itoa(int(number)), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		r.Close()
	}
	return r, w, err
}
