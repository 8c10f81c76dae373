package xsave

import (
	"bytes"
	"encoding/binary"
	"testing"
)

// cpu has what CPUID leaf 0xD reports: features, size, and the offsets of the opmask, ZMM16 and PKRU.
type cpu struct {
	xcr0                      uint64
	size, opmask, zmm16, pkru int
}

func cpus() map[string]cpu {
	return map[string]cpu{
		"Haswell":         {0x7, 832, 0, 0, 0},
		"Skylake":         {0x2ff, 2696, 1088, 1664, 2688},
		"Ice Lake":        {0x2e7, 2696, 1088, 1664, 2688},
		"Sapphire Rapids": {0x602e7, 11008, 1088, 1664, 2688},
		"Zen 3":           {0x207, 2440, 0, 0, 2432},
		"Zen 4":           {0x2e7, 2440, 832, 1408, 2432},
	}
}

// area returns an area with values in the components that are in use.
func (c cpu) area(inUse uint64) []byte {
	b := make([]byte, c.size)
	inUse &= c.xcr0
	binary.LittleEndian.PutUint64(b[464:], c.xcr0)
	binary.LittleEndian.PutUint64(b[512:], inUse)
	for number, at := range map[byte]int{1: 160, 2: 831, 5: c.opmask, 7: c.zmm16 + 1023, 9: c.pkru} {
		if inUse>>number&1 != 0 {
			b[at] = number
		}
	}
	return b
}

func TestConvert(t *testing.T) {
	for a, from := range cpus() {
		for b, to := range cpus() {
			got, err := Convert(from.area(0x2ff), to.area(0x2a0))
			if fits := from.xcr0&^to.xcr0&0x2e7 == 0; fits != (err == nil) {
				t.Errorf("%s to %s: %v", a, b, err)
			} else if fits && !bytes.Equal(got, to.area(from.xcr0&0xff|0x200)) {
				t.Errorf("%s to %s: registers differ", a, b)
			}
		}
	}
}

func TestUnknownLayouts(t *testing.T) {
	known := cpus()["Haswell"].area(7)
	for _, odd := range [][]byte{nil, known[:600], cpu{xcr0: 1<<30 | 7, size: 832}.area(7), cpu{xcr0: 7, size: 900}.area(7)} {
		_, to := Convert(known, odd)
		_, from := Convert(odd, known)
		if _, same := Convert(odd, odd); to == nil || from == nil || same != nil {
			t.Errorf("%d bytes: to it %v, from it %v, on the same CPU %v", len(odd), to, from, same)
		}
	}
}

func TestCheckLazyBinding(t *testing.T) {
	for name, fits := range map[string]bool{"Haswell": true, "Zen 3": true, "Ice Lake": false} {
		if err := CheckLazyBinding(cpus()["Haswell"].area(7), cpus()[name].area(7)); fits != (err == nil) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
