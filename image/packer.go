package image

import (
	"fmt"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
)

// packer compresses runs of pages.
type packer struct {
	how  Compression
	zstd *zstd.Encoder // nil unless needed
}

func newPacker(how Compression) (p packer, err error) {
	if p.how = how; how == CompressZstd {
		if p.zstd, err = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1)); err != nil {
			return p, fmt.Errorf("zstd: %w", err)
		}
	}
	return p, nil
}

// pack returns data as it is stored: compressed if that is shorter.
func (p packer) pack(data []byte) []byte {
	out := data
	switch p.how {
	case CompressS2:
		out = s2.Encode(nil, data)
	case CompressZstd:
		out = p.zstd.EncodeAll(data, nil)
	default:
	}
	if len(out) >= len(data) {
		return data
	}
	return out
}

func (p packer) close() error {
	if p.zstd == nil {
		return nil
	}
	return p.zstd.Close()
}
