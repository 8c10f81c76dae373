package kernel

import (
	"context"
	"os"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// growStack leaves the caller with a stack that the next collection shrinks, and thereby moves.
func growStack(frames int) {
	if frames > 0 {
		growStack(frames - 1)
	}
}

// TestPagemapScanWhileTheStackMoves: the kernel's answer arrives, wherever the runtime has put the buffer.
func TestPagemapScanWhileTheStackMoves(t *testing.T) {
	if err := PagemapScan.Check(); err != nil {
		t.Skip(err)
	}
	pagemap, err := os.Open("/proc/self/pagemap")
	if err != nil {
		t.Fatal(err)
	}
	defer pagemap.Close()
	page, err := unix.Mmap(-1, 0, os.Getpagesize(), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_POPULATE)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(page) }()
	at := uint64(reflect.ValueOf(page).Pointer())
	scan := Scan{Start: at, End: at + uint64(len(page)), AnyOf: PageIsPresent | PageIsSwapped}
	want := []PageRegion{{Start: scan.Start, End: scan.End}}

	var collector sync.WaitGroup
	defer collector.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	collector.Go(func() {
		for ctx.Err() == nil {
			runtime.GC()
		}
	})
	for range 500 {
		growStack(20_000)
		for range 200 {
			if got, err := New(nil).PagemapScan(pagemap, 0, scan); err != nil || !slices.Equal(got, want) {
				t.Fatalf("found %x, %v; want %x", got, err, want)
			}
		}
	}
}
