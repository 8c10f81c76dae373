package mpi

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestLoadedBy(t *testing.T) {
	for name, want := range map[string]bool{
		"libmpi.so.40.30.4": true, "libmpich.so.12.2.2": true, "libopen-rte.so.40": false, "libmpir.so.23": false,
	} {
		f, err := os.Create(filepath.Join(t.TempDir(), name))
		if err != nil {
			t.Fatal(err)
		}
		mapped, err := unix.Mmap(int(f.Fd()), 0, 1, unix.PROT_READ, unix.MAP_PRIVATE)
		if f.Close(); err != nil {
			t.Fatal(err)
		}
		if got := LoadedBy(os.Getpid()); got != want {
			t.Errorf("%s: %v", name, got)
		}
		if err := unix.Munmap(mapped); err != nil {
			t.Fatal(err)
		}
	}
}

func TestOpensSettle(t *testing.T) {
	var o opens
	for i, c := range []struct {
		made, open int
		want       bool
	}{
		{0, 0, false},
		{0, 0, false},
		{0, 4, false},
		{0, 4, true},
		{0, 4, false}, // restored
		{1, 5, false},
		{3, 7, false},
		{3, 7, true},
		{3, 2, false},
		{4, 3, false},
		{4, 0, false}, // gone again
	} {
		snmp := fmt.Sprintf("Tcp: ActiveOpens PassiveOpens CurrEstab\nTcp: %d %d %d\n", c.made/2, c.made-c.made/2, c.open)
		if got := o.settled(snmp); got != c.want {
			t.Errorf("reading %d: %v", i, got)
		}
	}
}
