package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/internal/host/version"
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

// earlier returns the lam of a commit: the one that the user has named, by itself or by its directory; or
// else one from the history, if one of the parts is wanted. It is "" if there is none.
func earlier(ctx context.Context, s *bench.Suite, commit, named string, parts ...string) (string, error) {
	if named != "" {
		if info, err := os.Stat(named); err == nil && info.IsDir() {
			named = filepath.Join(named, "lam")
		}
		if _, err := os.Stat(named); err != nil {
			return "", err
		}
		return filepath.Abs(named)
	}
	if !slices.ContainsFunc(parts, s.Wants) {
		return "", nil
	}
	lam, err := built(ctx, s, commit)
	if err != nil {
		s.Log.Warn().Err(err).Msg("no programs of " + version.Numbered(commit) + "; a shallow clone needs git fetch --unshallow")
	}
	return lam, nil
}

// built returns the lam of a commit, which is built from the history the first time.
func built(ctx context.Context, s *bench.Suite, commit string) (string, error) {
	dir, err := filepath.Abs(filepath.Join("bench", "out", commit))
	if err != nil {
		return "", err
	}
	lam := filepath.Join(dir, "lam")
	if _, err := os.Stat(lam); err == nil {
		return lam, nil
	}
	s.Log.Info().Str("commit", commit).Msg("building " + version.Numbered(commit))
	if said, err := exec.CommandContext(ctx, "sh", "-ec", buildBaseline, "sh", commit, dir).CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", err, bytes.TrimSpace(said))
	}
	return lam, nil
}
