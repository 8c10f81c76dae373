package remote

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// keeper serves one host of a job.
type keeper struct {
	children *children
	peers    map[netip.Addr]string
}

// Keep serves the other hosts of the job. Given the command line of a launcher, it runs the launcher and
// returns its exit status; if that is 0, it has told all other keepers that the job is over. Without a
// launcher it returns when it is told that the job is over.
//
// Expected errors: args are not those of Options; those of listening on Port and of starting the launcher.
func Keep(ctx context.Context, args []string) (int, error) {
	o, err := parseOptions(args)
	if err == nil && o.Adopt {
		err = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
	}
	if err != nil {
		return 0, err
	}
	peers, err := hosts()
	if err != nil {
		return 0, fmt.Errorf("hosts of the job: %w", err)
	}
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2, unix.SIGALRM, unix.SIGXCPU)
	c := newChildren()
	conf := &net.ListenConfig{KeepAlive: -1}
	conf.SetMultipathTCP(false) // checkpoints do not support that
	l, err := conf.Listen(ctx, "tcp4", ":"+strconv.Itoa(Port))
	if err != nil {
		return 0, err
	}
	k := &keeper{children: c, peers: peers}
	over := make(chan struct{})
	dismissed := sync.OnceFunc(func() { close(over) })
	go k.serve(l, func(conn net.Conn) { k.answer(conn, dismissed) })
	if len(o.Launcher) == 0 {
		for {
			select {
			case <-over:
				return 0, nil
			case <-signals: // the launcher gets it, and tells its daemons
			}
		}
	}
	streams, err := o.streams()
	if err != nil {
		return 0, err
	}
	pid, end, err := c.start(o.Launcher, "", streams...)
	if err != nil {
		return 0, err
	}
	for {
		select {
		case s := <-signals:
			_ = unix.Kill(pid, s.(syscall.Signal)) // has just ended
		case ws := <-end:
			if code := exitStatus(ws); code != 0 {
				return code, nil // that ends the others
			}
			return 0, k.dismiss(ctx)
		}
	}
}

// dismiss tells the other keepers that the job is over.
func (k *keeper) dismiss(ctx context.Context) error {
	own, err := os.Hostname()
	if err != nil {
		return err
	}
	for _, host := range k.peers {
		if host == own {
			continue
		}
		conn, err := dial(ctx, host)
		if err != nil {
			return err
		}
		err = (&frameWriter{to: conn}).write(frameOver, nil)
		if err == nil {
			_, _ = conn.Read(make([]byte, 1)) // it has ended
		}
		_ = conn.Close() // nothing is left to say
		if err != nil {
			return err
		}
	}
	return nil
}

// serve accepts connections until the process ends.
func (k *keeper) serve(l net.Listener, answer func(net.Conn)) {
	for {
		conn, err := l.Accept()
		if err != nil {
			complain(fmt.Errorf("no more commands are taken from other hosts: %w", err))
			return
		}
		from, err := netip.ParseAddrPort(conn.RemoteAddr().String())
		if err != nil || k.peers[from.Addr().Unmap()] == "" {
			_ = conn.Close() // no host of this job
			continue
		}
		go answer(conn)
	}
}

// answer does what one connection asks for.
func (k *keeper) answer(conn net.Conn, over func()) {
	defer func() { _ = conn.Close() }() // the other end sees what is missing
	from := bufio.NewReader(conn)
	what, b, err := readFrame(from)
	version := 1
	if err == nil && what == frameVersion && len(b) == 1 {
		version = int(b[0])
		what, b, err = readFrame(from)
	}
	if err == nil && what == frameOver {
		over()
	}
	if err != nil || what != frameRun {
		return
	}
	to := &frameWriter{to: conn}
	var input sync.WaitGroup
	var ws int
	if version > Version {
		err = fmt.Errorf("this job began under an earlier lampause, which runs remote commands by protocol version %d, not %d", Version, version)
	} else {
		ws, err = k.run(string(b), from, to, &input)
	}
	if err != nil {
		_ = to.write(frameErr, []byte(err.Error()+"\n")) // likewise
		ws = notRun
	}
	_ = to.write(frameExit, []byte{byte(ws)}) // likewise
	// Closing while there is unread input would reset the connection, and the output that is
	// still on its way would be lost. So the client closes first: when it has the status, or
	// by its own end.
	input.Wait()
	_, _ = io.Copy(io.Discard, from) // likewise
}

// notRun is the exit status of a command that could not be started, as in ssh.
const notRun = 255

// run runs a command line in the user's shell, and returns its status when it has
// ended and nobody can write to its output any more. What the client sends for its input
// is still read after that, until input is done.
func (k *keeper) run(command string, from io.Reader, to *frameWriter, input *sync.WaitGroup) (int, error) {
	stdin, in, err1 := os.Pipe()
	out, stdout, err2 := os.Pipe()
	errs, stderr, err3 := os.Pipe()
	if err := errors.Join(err1, err2, err3); err != nil {
		return 0, err // out of descriptors: those already open are closed at exit
	}
	if os.Getenv("SHELL") == "" { // sshd always sets it, and without it GNU parallel runs nothing
		command = "export SHELL=" + shell() + "; " + command
	}
	_, end, err := k.children.start([]string{shell(), "-c", command}, home(), stdin, stdout, stderr)
	for _, f := range []*os.File{stdin, stdout, stderr} {
		_ = f.Close() // the command has its copies
	}
	input.Go(func() { feed(from, in) })
	defer func() { _ = in.Close() }() // leftover processes with the other end get no more input
	var readers sync.WaitGroup
	for f, what := range map[*os.File]kind{out: frameOut, errs: frameErr} {
		readers.Go(func() {
			_, _ = io.Copy(to.as(what), f) // the client is gone: the command sees that
			_ = f.Close()                  // read only
		})
	}
	if err != nil {
		return 0, err
	}
	ws := <-end
	readers.Wait()
	return exitStatus(ws), nil
}

// feed writes the standard input of a command.
func feed(from io.Reader, to io.WriteCloser) {
	defer func() { _ = to.Close() }() // that is its end
	for {
		what, b, err := readFrame(from)
		if err != nil || what != frameIn || len(b) == 0 {
			return
		}
		if _, err := to.Write(b); err != nil { // the command reads no more: discard the rest
			to = nobody{to}
		}
	}
}

// nobody is a writer that discards what a command does not read.
type nobody struct{ io.Closer }

// Write implements io.Writer.
func (nobody) Write(b []byte) (int, error) { return len(b), nil }

// shell returns the user's shell.
func shell() string { return cmp.Or(os.Getenv("SHELL"), "/bin/sh") }

// home is the directory in which commands start.
func home() string {
	if dir := os.Getenv("HOME"); dir != "" {
		if fi, err := os.Stat(dir); err == nil && fi.IsDir() {
			return dir
		}
	}
	return "/"
}
