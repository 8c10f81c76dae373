package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/lampause/lampause/bench"
)

// buildBaseline builds commit $1 of the repository in the working directory, and makes $2 the directory
// with its programs. That appears whole or not at all.
const buildBaseline = `mkdir -p "${2%/*}"
work=$(mktemp -d "$2.XXXXXX")
trap 'rm -rf "$work"' EXIT
git archive -o "$work/source.tar" "$1"
cd "$work"
tar -xf source.tar
CGO_ENABLED=0 go build -trimpath -buildvcs=false -o built/ ./cmd/lam ./cmd/lamd
mv -T built "$2"`

// baseline returns the lam of bench.Baseline, which is built from the history the first time.
func baseline(ctx context.Context, s *bench.Suite) (string, error) {
	dir, err := filepath.Abs(filepath.Join("bench", "out", bench.Baseline))
	if err != nil {
		return "", err
	}
	lam := filepath.Join(dir, "lam")
	if _, err := os.Stat(lam); err == nil {
		return lam, nil
	}
	s.Log.Info().Str("commit", bench.Baseline).Msg("building")
	if said, err := exec.CommandContext(ctx, "sh", "-ec", buildBaseline, "sh", bench.Baseline, dir).CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", err, bytes.TrimSpace(said))
	}
	return lam, nil
}
