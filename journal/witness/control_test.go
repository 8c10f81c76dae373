package witness

import (
	"encoding/binary"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
)

// FuzzPassedDescriptors: the descriptors are found whatever precedes or follows them, if the kernel would.
func FuzzPassedDescriptors(f *testing.F) {
	for _, seed := range []string{"", "x", "half a header", "more than a header of bytes"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, junk []byte) {
		passedDescriptors(junk)
		message := func(kind uint32, data []byte) []byte {
			b := binary.NativeEndian.AppendUint64(nil, uint64(unix.CmsgLen(len(data))))
			b, _ = binary.Append(b, binary.NativeEndian, []uint32{unix.SOL_SOCKET, kind})
			return append(b, data...)
		}
		other := append(message(unix.SCM_CREDENTIALS, junk), make([]byte, -len(junk)&7)...)
		data, _ := binary.Append(nil, binary.NativeEndian, []uint32{intercept.FirstWatched, 3})
		control := slices.Concat(other, message(unix.SCM_RIGHTS, append(data, junk[:len(junk)%4]...)), junk[:len(junk)%16])
		if got := passedDescriptors(control); !slices.Equal(got, []int{intercept.FirstWatched, 3}) {
			t.Errorf("%v in %x", got, control)
		}
	})
}
