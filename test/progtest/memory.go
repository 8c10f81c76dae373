package progtest

import (
	"encoding/binary"
	"reflect"
	"testing"

	"golang.org/x/sys/unix"
)

// Arguments turns the input of a fuzzer into the arguments of a system call of this process. The input is laid
// into a page of memory, as words of which the first six are the arguments. A word from Address on, up to
// twice that, becomes an address in that page or in the unreadable one after it.
func Arguments(t *testing.T, input []byte) (args [6]uint64) {
	t.Helper()
	const page = Address / 2
	mem, err := unix.Mmap(-1, 0, 2*page, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err == nil {
		t.Cleanup(func() { _ = unix.Munmap(mem) })
		err = unix.Mprotect(mem[page:], unix.PROT_NONE)
	}
	if err != nil {
		t.Fatal(err)
	}
	copy(mem[:page], input)
	for i := range page / 8 {
		word := binary.NativeEndian.Uint64(mem[8*i:])
		if word/Address == 1 {
			word += uint64(reflect.ValueOf(mem).Pointer()) - Address
			binary.NativeEndian.PutUint64(mem[8*i:], word)
		}
		if i < len(args) {
			args[i] = word
		}
	}
	return args
}

// Address stands for the start of the memory in an input of Arguments.
const Address = 8192

// Words returns an input for Arguments.
func Words(words ...uint64) []byte {
	input, _ := binary.Append(nil, binary.NativeEndian, words) // of a fixed size
	return input
}
