package frames

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/nodelink"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// The test binary plays the test, the switch of a pod, and a pod with its supervisor.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 {
		var err error
		switch os.Args[1] {
		case Command:
			err = Main(context.Background(), zerolog.New(os.Stderr).Level(zerolog.InfoLevel))
		case "pod":
			err = podMain()
		default:
			os.Exit(m.Run())
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, os.Args[1], err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

const testJob job.ID = 7

// host is a host of the test: an address of its own, and the directories of a daemon.
type host struct {
	addr netip.Addr
	dir  string
	id   *trust.Identity
	stop func()
}

func newHost(t *testing.T, n byte, authority *trust.Authority) *host {
	t.Helper()
	h := &host{addr: netip.AddrFrom4([4]byte{127, 0, 0, n}), dir: t.TempDir()}
	if authority != nil {
		var err error
		if h.id, err = authority.Admit(job.NodeID(fmt.Sprintf("n%d", n)), h.addr); err != nil {
			t.Fatal(err)
		}
	}
	h.start(t)
	return h
}

func (h *host) podDir(p job.PodIndex) string {
	return filepath.Join(h.dir, "pods", job.PodID{Job: testJob, Pod: p}.String())
}

// start starts the exchange of the host's daemon.
func (h *host) start(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	x := &Exchange{Addr: h.addr, Identity: h.id, Dir: h.dir, Pods: filepath.Join(h.dir, "pods"), Log: zerolog.New(zerolog.NewTestWriter(t))}
	go func() {
		defer close(done)
		if err := x.Run(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("exchange of %v: %v", h.addr, err)
		}
	}()
	h.stop = func() { cancel(); <-done }
	t.Cleanup(h.stop)
}

// Pods of three hosts reach each other, as long as they may and whatever becomes of
// their switches and daemons.
func TestPodsReachEachOther(t *testing.T) {
	tier.Cluster(t)
	progtest.InNamespace(t, func(t *testing.T) {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			t.Fatal(err)
		}
		if err := netlink.LinkSetUp(lo); err != nil {
			t.Fatal(err)
		}
		for _, secure := range []bool{false, true} {
			t.Run(fmt.Sprintf("secure %v", secure), func(t *testing.T) { story(t, secure) })
		}
	})
}

func story(t *testing.T, secure bool) {
	var authority *trust.Authority
	if secure {
		var err error
		if authority, err = trust.Found(); err != nil {
			t.Fatal(err)
		}
	}
	var hosts []*host
	var book []job.PodAddress
	for i := range 3 {
		hosts = append(hosts, newHost(t, byte(i+1), authority))
	}
	for i := range 3 {
		book = append(book, job.PodAddress{
			Pod: job.PodIndex(i), IP: netip.AddrFrom4([4]byte{10, 77, 1, byte(i + 1)}),
			MAC: fmt.Sprintf("02:00:00:00:01:%02x", i+1), Host: hosts[i].addr,
		})
	}
	var pods []*testPod
	for i := range book {
		pods = append(pods, startPod(t, hosts[i], book[i], book))
	}
	for _, way := range [][2]int{{0, 1}, {1, 0}, {0, 2}, {2, 1}} {
		pods[way[0]].send(t, book[way[1]].IP, 8<<20, true)
	}

	join(t, pods[0], pods[2], book[0].IP, book[2].IP, true)

	// The switch at one end dies while something is under way, then the other's; then
	// the daemons go away.
	for _, victim := range []int{0, 1} {
		done := make(chan struct{})
		go func() {
			defer close(done)
			pods[0].send(t, book[1].IP, 32<<20, true)
		}()
		pods[victim].killSwitch(t)
		<-done
	}
	for _, h := range hosts {
		h.stop()
	}
	pods[0].send(t, book[2].IP, 1<<20, true)
	for _, h := range hosts {
		h.start(t)
	}

	// Pod 1 moves to the host of pod 0. The old one lives, and must not be heard.
	next := append([]job.PodAddress(nil), book...)
	next[1].MAC, next[1].Host = "02:00:00:00:02:02", hosts[0].addr
	moved := startPod(t, hosts[0], next[1], next)
	for _, i := range []int{0, 2} {
		pods[i].must(t, request{Op: "book", Book: next})
		pods[i].send(t, next[1].IP, 1<<20, true)
		moved.send(t, next[i].IP, 1<<20, true)
		pods[1].send(t, next[i].IP, 1, false)
	}
	join(t, moved, pods[2], next[1].IP, next[2].IP, true)
	join(t, pods[1], pods[2], next[1].IP, next[2].IP, false)
	moved.must(t, request{Op: "cut"})
	pods[0].send(t, next[1].IP, 1, false)
}

// join has two pods with these addresses ask for a direct connection, and greet each other.
func join(t *testing.T, a, b *testPod, ipA, ipB netip.Addr, want bool) {
	t.Helper()
	size := map[bool]int{false: 1}[want]
	first := make(chan reply)
	go func() { first <- a.ask(request{Op: "join", To: ipB, Size: size}) }()
	for _, r := range []reply{b.ask(request{Op: "join", To: ipA, Size: size}), <-first} {
		if (r.Error == "") != want {
			t.Errorf("%v and %v are joined: %v, want %v (%s)", ipA, ipB, !want, want, r.Error)
		}
	}
}

// testPod is a process in namespaces of its own that obeys requests.
type testPod struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Scanner
	log *strings.Builder
}

type request struct {
	Op   string
	Dir  string // start
	Lamd string
	Self job.PodAddress
	Book []job.PodAddress
	To   netip.Addr // send
	Size int
}

type reply struct {
	Error, Skip string
	PID         int // of the switch
}

func startPod(t *testing.T, h *host, self job.PodAddress, book []job.PodAddress) *testPod {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "pod")
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWNET,
		UidMappings: []syscall.SysProcIDMap{{Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{Size: 1}},
		Pdeathsig:   unix.SIGKILL,
	}
	p := &testPod{cmd: cmd, log: &strings.Builder{}}
	cmd.Stderr = p.log
	out, err := cmd.StdoutPipe()
	if err == nil {
		p.in, err = cmd.StdinPipe()
	}
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	p.out = bufio.NewScanner(out)
	t.Cleanup(func() {
		_ = p.in.Close()
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("pod %d:\n%s", self.Pod, p.log)
		}
	})
	if err := os.MkdirAll(h.podDir(self.Pod), 0o700); err != nil {
		t.Fatal(err)
	}
	p.must(t, request{Op: "start", Dir: h.podDir(self.Pod), Lamd: h.dir, Self: self, Book: book})
	return p
}

func (p *testPod) ask(r request) (a reply) {
	if err := json.NewEncoder(p.in).Encode(r); err != nil {
		return reply{Error: err.Error()}
	}
	if !p.out.Scan() {
		return reply{Error: "pod is silent"}
	}
	if err := json.Unmarshal(p.out.Bytes(), &a); err != nil {
		return reply{Error: err.Error()}
	}
	return a
}

func (p *testPod) must(t *testing.T, r request) reply {
	t.Helper()
	a := p.ask(r)
	if a.Skip != "" {
		t.Skip(a.Skip)
	}
	if a.Error != "" {
		t.Fatalf("%s: %s", r.Op, a.Error)
	}
	return a
}

// send has the pod send random bytes to another, which answers with their digest.
func (p *testPod) send(t *testing.T, to netip.Addr, size int, want bool) {
	t.Helper()
	if a := p.ask(request{Op: "send", To: to, Size: size}); (a.Error == "") != want {
		t.Errorf("%d bytes to %v arrived: %v, want %v (%s)", size, to, !want, want, a.Error)
	}
}

func (p *testPod) killSwitch(t *testing.T) {
	t.Helper()
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", p.cmd.Process.Pid, p.cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	// The thread that forked may be any.
	tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", p.cmd.Process.Pid))
	for _, f := range tasks {
		if b, err := os.ReadFile(f); err == nil {
			raw = append(raw, b...)
		}
	}
	var pid int
	if _, err := fmt.Sscan(string(raw), &pid); err != nil {
		t.Fatalf("the switch of process %d: %v", p.cmd.Process.Pid, err)
	}
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
}

// podMain is the process of a testPod. At port 9 it answers with digests.
func podMain() error {
	ln, err := net.Listen("tcp4", ":9")
	if err != nil {
		return err
	}
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer func() { _ = c.Close() }()
				h := sha256.New()
				if _, err := io.Copy(h, c); err == nil {
					_, _ = c.Write(h.Sum(nil))
				}
			}()
		}
	}()
	var k *Keeper
	var self job.PodAddress
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var r request
		if err := in.Decode(&r); err != nil {
			return nil //nolint:nilerr // whoever asks is gone
		}
		var a reply
		switch r.Op {
		case "start":
			self = r.Self
			tap, err := nodelink.MakeTap()
			if errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist) {
				a.Skip = err.Error()
				break
			}
			if err == nil {
				k, err = Keep(Config{Job: testJob, Pod: r.Dir, Lamd: r.Lamd, Log: zerolog.New(os.Stderr)}, tap, self, r.Book)
			}
			if err == nil {
				err = nodelink.Inside(self, r.Book)
				go func() { fmt.Fprintln(os.Stderr, k.Run(context.Background())) }()
			}
			a.Error = answerOf(err).Error
		case "book":
			a.Error = answerOf(errors.Join(k.Tell(r.Book), nodelink.Neighbours(self, r.Book))).Error
		case "cut":
			a.Error = answerOf(nodelink.CutOff()).Error
		case "join":
			a.Error = answerOf(greet(k, self.IP, r.To, limitOf(r.Size))).Error
		case "send":
			a.Error = answerOf(transfer(r.To, r.Size)).Error
		}
		if err := out.Encode(a); err != nil {
			return err
		}
	}
}

// limitOf returns how long a request of a size may take.
func limitOf(size int) time.Duration {
	if size == 1 { // nobody is expected to answer
		return 700 * time.Millisecond
	}
	return 20 * time.Second
}

// greet sends its address over a direct connection, and expects that of the other pod as the
// first bytes that come.
func greet(k *Keeper, self, to netip.Addr, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	fd, err := k.Join(ctx, to, "greeting")
	if err != nil {
		return err
	}
	f, got := os.NewFile(uintptr(fd), "direct"), make([]byte, 4)
	defer func() { _ = f.Close() }()
	if _, err := f.Write(self.AsSlice()); err != nil {
		return err
	}
	if _, err := io.ReadFull(f, got); err != nil || netip.AddrFrom4([4]byte(got)) != to {
		return errors.Join(fmt.Errorf("greeted by %v", got), err)
	}
	return nil
}

// transfer sends size bytes and checks the digest that comes back.
func transfer(to netip.Addr, size int) error {
	limit := limitOf(size)
	c, err := net.DialTimeout("tcp4", net.JoinHostPort(to.String(), "9"), limit)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	if err := c.SetDeadline(time.Now().Add(limit)); err != nil {
		return err
	}
	h, b := sha256.New(), make([]byte, 1<<20)
	for i := 0; size > 0; i++ {
		for j := range b {
			b[j] = byte(i*31 + j*7 + j>>8)
		}
		part := b[:min(size, len(b))]
		size -= len(part)
		_, _ = h.Write(part)
		if _, err := c.Write(part); err != nil {
			return err
		}
	}
	if err := c.(*net.TCPConn).CloseWrite(); err != nil {
		return err
	}
	got, err := io.ReadAll(c)
	if err == nil && string(got) != string(h.Sum(nil)) {
		err = fmt.Errorf("digest of %d bytes differs", len(got))
	}
	return err
}
