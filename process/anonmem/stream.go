package anonmem

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// A stream is a sequence of frames, little-endian. A frame without ranges ends it.
//
//	offset  size  content
//	0       8     XXH3 of the rest of the frame
//	8       4     pid
//	12      4     n, the number of ranges
//	16      16 n  their starts and ends
//	              their contents
const (
	headBytes  = 16
	frameBytes = 512 << 10 // of contents: a frame stays in the processor's cache from its read to its write
	maxRanges  = frameBytes / image.PageSize
	maxFrame   = headBytes + 16*maxRanges + frameBytes
)

// Access reads or writes ranges of a process; local has a buffer for each.
type Access func(pid int, local [][]byte, remote []kernel.Range) error

// ErrPassed makes Send leave pages out when its Access returns it: a running process has dropped or changed them.
var ErrPassed = errors.New("the memory is no longer there")

// Send writes pages to w.
//
// Expected errors: those of read, w and ctx.
func Send(ctx context.Context, w io.Writer, pages Pages, read Access) error {
	buf := make([]byte, maxFrame)
	for _, pid := range slices.Sorted(maps.Keys(pages)) {
		for rest := slices.Clone(pages[pid]); len(rest) > 0; {
			var list []kernel.Range
			if list, rest = nextFrame(rest); ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err := sendFrame(w, buf, pid, list, read); err != nil {
				return err
			}
		}
	}
	return sendFrame(w, buf, 0, nil, func(int, [][]byte, []kernel.Range) error { return nil })
}

// nextFrame takes the ranges of one frame from the front of rest, which it changes.
func nextFrame(rest []kernel.Range) (list, left []kernel.Range) {
	for room := uint64(frameBytes); room > 0 && len(rest) > 0 && len(list) < maxRanges; {
		r := kernel.Range{Start: rest[0].Start, End: rest[0].Start + min(rest[0].Len(), room)}
		list, room = append(list, r), room-r.Len()
		if rest[0].Start = r.End; rest[0].Len() == 0 {
			rest = rest[1:]
		}
	}
	return list, rest
}

func sendFrame(w io.Writer, buf []byte, pid int, list []kernel.Range, read Access) error {
	binary.LittleEndian.PutUint32(buf[8:], uint32(pid))
	binary.LittleEndian.PutUint32(buf[12:], uint32(len(list)))
	for i, r := range list {
		binary.LittleEndian.PutUint64(buf[headBytes+16*i:], r.Start)
		binary.LittleEndian.PutUint64(buf[headBytes+16*i+8:], r.End)
	}
	local, end := contents(buf, list)
	if err := read(pid, local, list); errors.Is(err, ErrPassed) {
		return nil
	} else if err != nil {
		return err
	}
	binary.LittleEndian.PutUint64(buf, xxh3.Hash(buf[8:end]))
	_, err := w.Write(buf[:end])
	return err
}

// contents returns where the ranges lie in a frame, and its length.
func contents(frame []byte, list []kernel.Range) (local [][]byte, end int) {
	end = headBytes + 16*len(list)
	for _, r := range list {
		local = append(local, frame[end:end+int(r.Len())])
		end += int(r.Len())
	}
	return local, end
}

// Receive hands the pages of a stream to write, each after its check, and reads nothing beyond its end.
//
// Expected errors: image.ErrCorrupt; those of write, r and ctx.
func Receive(ctx context.Context, r io.Reader, write Access) error {
	buf := make([]byte, maxFrame)
	for ctx.Err() == nil {
		list, err := readRanges(r, buf)
		if err != nil {
			return fmt.Errorf("receive memory: %w", err)
		}
		local, end := contents(buf, list)
		if _, err := io.ReadFull(r, buf[headBytes+16*len(list):end]); err != nil {
			return fmt.Errorf("receive memory: %w", err)
		}
		if xxh3.Hash(buf[8:end]) != binary.LittleEndian.Uint64(buf) {
			return fmt.Errorf("receive memory: %w: checksum", image.ErrCorrupt)
		}
		if len(list) == 0 {
			return nil
		}
		if err := write(int(binary.LittleEndian.Uint32(buf[8:])), local, list); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// readRanges reads a frame up to its contents.
func readRanges(r io.Reader, buf []byte) ([]kernel.Range, error) {
	if _, err := io.ReadFull(r, buf[:headBytes]); err != nil {
		return nil, err
	}
	n := int(binary.LittleEndian.Uint32(buf[12:]))
	if n > maxRanges {
		return nil, fmt.Errorf("%w: %d ranges", image.ErrCorrupt, n)
	}
	if _, err := io.ReadFull(r, buf[headBytes:headBytes+16*n]); err != nil {
		return nil, err
	}
	list, room := make([]kernel.Range, n), uint64(frameBytes)
	for i := range list {
		at := buf[headBytes+16*i:]
		list[i] = kernel.Range{Start: binary.LittleEndian.Uint64(at), End: binary.LittleEndian.Uint64(at[8:])}
		if list[i].End <= list[i].Start || list[i].Len() > room {
			return nil, fmt.Errorf("%w: range %x-%x", image.ErrCorrupt, list[i].Start, list[i].End)
		}
		room -= list[i].Len()
	}
	return list, nil
}
