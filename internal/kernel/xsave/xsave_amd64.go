// Package xsave converts the extended registers of a thread between processors. ptrace(2) gives them as
// an XSAVE area in the standard format, and takes only an area of this processor's size and layout.
//
// An area names the state components of its processor, and these together with its size identify the
// layout. So images need to store nothing else. Source: Intel SDM volume 1, chapter 13;
// arch/x86/include/asm/user.h.
package xsave

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// Offsets in every area. The x87 and SSE registers come first.
const (
	enabledAt = 464 // XCR0, which the kernel puts into the bytes reserved for software
	inUseAt   = 512 // XSTATE_BV: the components that are not in their initial state
	headerEnd = 576
)

// Numbers of state components.
const (
	AVX      = 2
	pkru     = 9
	TileData = 18 // of AMX
)

// component has the place of a state component. AMD leaves no gap for MPX.
type component struct {
	number, size int
	name         string
	offset       [2]int // Intel, AMD
}

func components() []component {
	return []component{
		{AVX, 256, "AVX", [2]int{576, 576}},
		{3, 64, "MPX", [2]int{960}},
		{4, 64, "MPX", [2]int{1024}},
		{5, 64, "AVX-512", [2]int{1088, 832}},
		{6, 512, "AVX-512", [2]int{1152, 896}},
		{7, 1024, "AVX-512", [2]int{1664, 1408}},
		{pkru, 8, "protection key", [2]int{2688, 2432}},
		{17, 64, "AMX", [2]int{2752}},
		{TileData, 8192, "AMX", [2]int{2816}},
		{19, 128, "APX", [2]int{960}},
	}
}

func mask(area []byte, at int) uint64 {
	if len(area) < headerEnd {
		return 0
	}
	return binary.LittleEndian.Uint64(area[at:])
}

// InUse reports whether an area holds registers of a component.
func InUse(area []byte, number int) bool { return mask(area, inUseAt)>>number&1 != 0 }

// split returns the parts of an area by component, or nil if its layout is unknown.
func split(area []byte) map[int][]byte {
	for vendor := range 2 {
		parts, left, end := map[int][]byte{}, mask(area, enabledAt)&^3, headerEnd
		for _, c := range components() {
			if at := c.offset[vendor]; left>>c.number&1 != 0 && at != 0 && at+c.size <= len(area) {
				parts[c.number], left, end = area[at:at+c.size], left&^(1<<c.number), max(end, at+c.size)
			}
		}
		if left == 0 && end == len(area) {
			return parts
		}
	}
	return nil
}

// Convert returns the registers in saved in the layout of here, an area of the thread that gets them.
//
// Expected errors: one that says why they do not fit.
func Convert(saved, here []byte) ([]byte, error) {
	if len(saved) == len(here) && mask(saved, enabledAt) == mask(here, enabledAt) {
		return saved, nil
	}
	out := slices.Clone(here)
	from, to := split(saved), split(out)
	if from == nil || to == nil {
		return nil, fmt.Errorf("cannot convert registers between these CPUs (XSAVE features %#x in %d bytes, here %#x in %d)",
			mask(saved, enabledAt), len(saved), mask(here, enabledAt), len(here))
	}
	copy(out, saved[:enabledAt])
	inUse := mask(saved, inUseAt) & mask(here, enabledAt)
	for _, c := range components() {
		src, dst := from[c.number], to[c.number]
		switch {
		case c.number == pkru && src == nil: // keep the kernel's default, which is not zero
			inUse |= mask(here, inUseAt) & (1 << pkru)
		case !InUse(saved, c.number):
			clear(dst)
		case dst == nil && slices.ContainsFunc(src, func(b byte) bool { return b != 0 }):
			return nil, fmt.Errorf("the CPU lacks the %s registers that the program uses", c.name)
		default:
			copy(dst, src)
		}
	}
	binary.LittleEndian.PutUint64(out[inUseAt:], inUse)
	return out, nil
}

// CheckLazyBinding is for a program that started on a processor without XSAVEC. To resolve a symbol,
// glibc then saves all vector and MPX registers, used or not, in a buffer on the stack whose size it fixed
// at the start. More registers would overflow it. Source: sysdeps/x86_64/dl-trampoline.h.
//
// Expected errors: one that says so.
func CheckLazyBinding(saved, here []byte) error {
	const savedByGlibc = 1<<AVX | 1<<3 | 7<<5 | 1<<19
	if mask(here, enabledAt)&^mask(saved, enabledAt)&savedByGlibc != 0 {
		return errors.New("the CPU has more registers than the program's C library has reserved room for")
	}
	return nil
}
