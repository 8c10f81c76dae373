package process

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/ptrace"
)

// Descriptions of restored, and the descriptors of its first process that have the same numbers.
const (
	aFile = iota + 1
	sameFile
	aCounter
	aSet
	aSocket
	itsPeer
)

// restored gives two frozen processes descriptors of several kinds. They share the first.
func restored(t *testing.T) *Descriptions {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte("some text"), 0o600); err != nil {
		t.Fatal(err)
	}
	file := image.Description{Kind: image.FDFile, Flags: unix.O_RDWR, Path: path, File: &image.FileState{Offset: 5, Mode: unix.S_IFREG}}
	file.File.Size = 9
	locked := file
	locked.Locks = []image.FileLock{{Kind: "flock", Write: true}, {Kind: "ofd", Start: 4, Length: 2}}
	end := func(peer int) image.Description {
		u := &image.UnixEnd{Type: unix.SOCK_STREAM, Peer: peer}
		u.Options = map[string]int{"passcred": 1}
		return image.Description{Kind: image.FDUnixPair, Flags: unix.O_RDWR, Unix: u}
	}
	first := &image.Process{PID: 1, Locks: []image.FileLock{{Kind: "posix", FD: aFile, Write: true, Length: 2}}}
	for id := aFile; id <= itsPeer; id++ {
		first.FDs = append(first.FDs, image.FD{Num: id, Desc: id})
	}
	x := &Descriptions{
		Want: []image.Description{
			locked, file,
			{Kind: image.FDEventfd, Flags: unix.O_RDWR | unix.O_NONBLOCK, Event: &image.EventState{Count: 2}},
			{Kind: image.FDEpoll, Flags: unix.O_RDWR, Epoll: []image.EpollItem{{FD: aCounter, Desc: aCounter, Events: unix.EPOLLIN, Data: 7}}},
			end(itsPeer), end(aSocket),
		},
		Procs: []*image.Process{first, {PID: 2, FDs: []image.FD{{Num: 9, Desc: aFile, CloExec: true}}}},
		Note:  func(n job.Note) { t.Error(n) },
	}
	t.Cleanup(func() { _ = x.Close() })
	frozen := map[*image.Process]*ptrace.Frozen{first: frozenProgram(t), x.Procs[1]: frozenProgram(t)}
	if err := x.MakeAll(nil); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(x.Install(t.Context(), frozen), x.ResetAll(t.Context()), x.Attach(t.Context())); err != nil {
		t.Fatal(err)
	}
	return x
}

// frozenProgram starts a program, and freezes it once it has answered.
func frozenProgram(t *testing.T) *ptrace.Frozen {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "cat")
	in, err := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	if err := errors.Join(err, err2, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	tracer := ptrace.NewTracer(nil)
	t.Cleanup(func() { _, _, _ = tracer.Close(), cmd.Process.Kill(), cmd.Wait() })
	_, err = in.Write([]byte{0})
	_, err2 = out.Read(make([]byte, 1))
	f, err3 := tracer.Freeze(t.Context(), cmd.Process.Pid)
	if err := errors.Join(err, err2, err3); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Kill() })
	return f
}

// TestSecondLook: it finds nothing after a restore, and names each thing that one of the
// processes changes then.
func TestSecondLook(t *testing.T) {
	type call []uint64
	unlock := func(num, how uint64) func(b *ptrace.Batch) call {
		return func(b *ptrace.Batch) call { return call{unix.SYS_FCNTL, num, how, b.Words(unix.F_UNLCK, 0, 0, 0)} }
	}
	plain := func(c ...uint64) func(*ptrace.Batch) call { return func(*ptrace.Batch) call { return c } }
	for _, c := range []struct {
		found   string
		process int
		change  func(b *ptrace.Batch) call
	}{
		{"process 1: descriptor 0 is open", 0, plain(unix.SYS_DUP, aCounter)},
		{"process 1: descriptor 6 is closed", 0, plain(unix.SYS_CLOSE, itsPeer)},
		{"process 1: descriptor 2 is closed, or of another description", 0, plain(unix.SYS_DUP3, aFile, sameFile)},
		{"process 2: close-on-exec of descriptor 9", 1, plain(unix.SYS_FCNTL, 9, unix.F_SETFD, 0)},
		{"offset 1, not 5", 1, plain(unix.SYS_LSEEK, 9, 1, unix.SEEK_SET)},
		{"descriptor 3 (eventfd) of process 1: flags 02, not 04002", 0, plain(unix.SYS_FCNTL, aCounter, unix.F_SETFL, 0)},
		{"counter 3, not 2", 0, func(b *ptrace.Batch) call { return call{unix.SYS_WRITE, aCounter, b.Words(1), 8} }},
		{"(epoll) of process 1: its entries", 0, plain(unix.SYS_EPOLL_CTL, aSet, unix.EPOLL_CTL_DEL, aCounter, 0)},
		{"(epoll) of process 1: its entries", 0, func(b *ptrace.Batch) call {
			return call{unix.SYS_EPOLL_CTL, aSet, unix.EPOLL_CTL_MOD, aCounter, b.Words(unix.EPOLLIN|8<<32, 0)}
		}},
		{"locks of the file of descriptor 1", 0, unlock(sameFile, unix.F_SETLK)},
		{"its locks", 1, unlock(9, unix.F_OFD_SETLK)},
		{"its locks", 1, plain(unix.SYS_FLOCK, 9, unix.LOCK_SH)},
		{"descriptor 5 (unix-pair) of process 1: option passcred 0, not 1", 0, func(b *ptrace.Batch) call {
			return call{unix.SYS_SETSOCKOPT, aSocket, unix.SOL_SOCKET, unix.SO_PASSCRED, b.Words(0), 4}
		}},
	} {
		t.Run(c.found, func(t *testing.T) {
			x := restored(t)
			wantLeft(t, x, "")
			f := x.tables[c.process].f
			b := f.Batch(f.Leader())
			args := c.change(b)
			b.Call(args[0], args[1:]...)
			if err := b.Run(t.Context()); err != nil {
				t.Fatal(err)
			}
			wantLeft(t, x, c.found)
		})
	}
}

// TestSecondLookAtOurs: processes that have just what we gave them are still wrong when that
// is not what the image has.
func TestSecondLookAtOurs(t *testing.T) {
	x := restored(t)
	x.Want[aSocket-1].Kind = image.FDPipe
	wantLeft(t, x, "descriptor 5 (pipe) of process 1: its kind")

	x = restored(t)
	x.Want[sameFile-1].Locks = x.Want[aFile-1].Locks
	frozen := map[*image.Process]*ptrace.Frozen{x.Procs[0]: x.tables[0].f}
	if err := errors.Join(unix.Dup3(x.FD(aFile), x.FD(sameFile), unix.O_CLOEXEC), x.Install(t.Context(), frozen), x.Attach(t.Context())); err != nil {
		t.Fatal(err)
	}
	wantLeft(t, x, "it shares its description with")
}

// wantLeft wants a second look to find one difference, or with "" none.
func wantLeft(t *testing.T, x *Descriptions, text string) {
	t.Helper()
	left, err := x.Verify(t.Context())
	if err != nil || len(left) != min(1, len(text)) {
		t.Fatalf("%v, %v; want %q", left, err, text)
	}
	for _, l := range left {
		if !strings.Contains(l.What, text) || l.Shared != strings.HasPrefix(text, "offset") {
			t.Errorf("%+v, want %q", l, text)
		}
	}
}
