package network

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/nodelink"
	"github.com/lampause/lampause/lamd/peer/frames"
	"github.com/lampause/lampause/test/progtest"
)

// watchPodEnv makes the test binary a pod that watches.
const watchPodEnv = "LAM_TEST_WATCH_POD"

func TestMain(m *testing.M) {
	if os.Getenv(watchPodEnv) != "" {
		if err := watchPod(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// place is what a watching pod is told on its standard input, first and when pods move.
type place struct {
	Self job.PodAddress
	Book []job.PodAddress
}

// watchPod reads places, and prints what its Watch tells.
func watchPod() error {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var p place
	if err := in.Decode(&p); err != nil {
		return err
	}
	l := NewLink(p.Self, p.Book, false, frames.Config{}, nil)
	if err := l.Connect(nodelink.Name); err != nil {
		return err
	}
	w := NewWatch(l, func(s podapi.Silence) { _ = out.Encode(s) }, zerolog.Nop())
	go func() { _ = w.Run(context.Background()) }()
	for in.Decode(&p) == nil {
		if err := l.Move(p.Book); err != nil {
			return err
		}
	}
	return nil
}

// Three pods on three hosts, whose firewalls close the port and open it again.
func TestWatch(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		hosts, err := progtest.NewHosts(3, true)
		if err != nil {
			t.Fatal(err)
		}
		book := make([]job.PodAddress, len(hosts))
		for i, h := range hosts {
			book[i] = job.PodAddress{
				Pod: job.PodIndex(i), IP: netip.AddrFrom4([4]byte{10, 129, 0, byte(i + 1)}),
				MAC: fmt.Sprintf("02:00:00:00:00:%02x", i+1), Host: h.Addr,
			}
		}
		block := func(host int, block bool) {
			t.Helper()
			if err := hosts[host].Block(nodelink.VxlanPort, block); err != nil {
				t.Fatal(err)
			}
		}
		block(2, true)
		says := make([]*bufio.Scanner, len(hosts))
		for i, h := range hosts {
			says[i] = startWatchPod(t, h, place{book[i], book})
		}
		await := func(pod int, want string, never bool) {
			t.Helper()
			for says[pod].Scan() {
				var s podapi.Silence
				if err := json.Unmarshal(says[pod].Bytes(), &s); err != nil {
					t.Fatal(err)
				}
				if fmt.Sprint(s.Pods) == want {
					if s.Never != never || (s.Cure == "") != (len(s.Pods) == 0) {
						t.Errorf("pod %d: %+v", pod, s)
					}
					return
				}
			}
			t.Fatalf("pod %d never said that %s are silent", pod, want)
		}
		await(0, "[2]", true)
		await(2, "[0 1]", true)
		block(2, false)
		await(0, "[]", false)
		await(2, "[]", false)
		block(1, true)
		await(0, "[1]", false)
		await(1, "[0 2]", false)
	})
}

// startWatchPod starts a pod on a host, and returns what it prints.
func startWatchPod(t *testing.T, h *progtest.Host, p place) *bufio.Scanner {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, progtest.Self(t))
	cmd.Env = append(os.Environ(), watchPodEnv+"=1")
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET,
		UidMappings: []syscall.SysProcIDMap{{Size: 1}}, GidMappings: []syscall.SysProcIDMap{{Size: 1}},
	}
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = in.Close(); _ = cmd.Wait() })
	mac, err := net.ParseMAC(p.Self.MAC)
	if err != nil {
		t.Fatal(err)
	}
	err = h.Do(func() error {
		return nodelink.NewVxlan(h.Addr).Attach(ctx, nodelink.Link{NetnsPID: cmd.Process.Pid, MAC: mac})
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := json.NewEncoder(in).Encode(p); err != nil {
		t.Fatal(err)
	}
	return bufio.NewScanner(out)
}
