package pause

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// TestInputEnded puts a program back whose standard input came from outside and
// has ended since: it keeps it.
func TestInputEnded(t *testing.T) {
	exe := build(t, "script")
	for name, open := range map[string]func(ends []int) error{
		"pipe":   func(ends []int) error { return unix.Pipe2(ends, unix.O_CLOEXEC) },
		"socket": socketPair,
	} {
		t.Run(name, func(t *testing.T) {
			ends := make([]int, 2)
			if err := open(ends); err != nil {
				t.Fatal(err)
			}
			other := os.NewFile(uintptr(ends[1]), "other end")
			defer func() { _ = other.Close() }() // closed below
			p := startFrom(t, os.NewFile(uintptr(ends[0]), "input"), exe, "wait")
			pod, images := newPod(t, nil, p)
			pod.cfg.Stdio = true
			checkpoint(t, pod, images, 1)
			if err := other.Close(); err != nil {
				t.Fatal(err)
			}
			link := fmt.Sprintf("/proc/%d/fd/0", p.pid())
			before, err := os.Readlink(link)
			if err != nil {
				t.Fatal(err)
			}
			rollBack(t, pod, 1, 1)
			if now, err := os.Readlink(link); now != before {
				t.Errorf("standard input is %s, %v, want %s", now, err, before)
			}
		})
	}
}

// TestInputOfAnother: a program that has made itself another standard input since,
// which has ended, has lost the first: that one cannot be given back.
func TestInputOfAnother(t *testing.T) {
	input, other, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Close() }() // nothing was written
	p := startFrom(t, input, build(t, "script"), "wait", "ended 0", "wait again")
	pod, images := newPod(t, nil, p)
	pod.cfg.Stdio = true
	checkpoint(t, pod, images, 1)
	if err := unix.Kill(p.pid(), unix.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	if line, err := p.out.ReadString('\n'); line != "again\n" {
		t.Fatalf("%q, %v", line, err)
	}
	if _, err := pod.Stop(testCtx(t)); err != nil {
		t.Fatal(err)
	}
	if _, err := pod.Rollback(testCtx(t), 1, 1); !errors.Is(err, ErrLost) {
		t.Errorf("%v", err)
	}
}

func socketPair(ends []int) error {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	copy(ends, pair[:])
	return err
}
