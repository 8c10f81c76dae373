package fdkind

import (
	"strconv"
	"testing"

	"golang.org/x/sys/unix"
)

func TestPeekPipe(t *testing.T) {
	var p [2]int
	if err := unix.Pipe2(p[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = unix.Close(p[0]), unix.Close(p[1]) }()
	big := make([]byte, 40000)
	for i := range big {
		big[i] = byte(i * 7)
	}
	if _, err := unix.Write(p[1], big); err != nil {
		t.Fatal(err)
	}
	for range 2 { // looking takes nothing
		got, err := peekPipe("/proc/self/fd/"+strconv.Itoa(p[1]), p[1], unix.O_WRONLY)
		if err != nil || string(got) != string(big) {
			t.Fatalf("%d bytes, %v", len(got), err)
		}
	}
}
