package software

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Release is the code name of a Debian release.
type Release string

// The releases that tests take packages from.
const (
	Debian11 Release = "bullseye"
	Debian12 Release = "bookworm"
	Debian13 Release = "trixie"
	Unstable Release = "sid"
)

const archiveKeyring = "/usr/share/keyrings/debian-archive-keyring.gpg"

// Unpack returns a directory with the files of the packages, without their dependencies. They come
// from the Debian mirror that the machine's apt uses; without one the test is skipped.
func (r Release) Unpack(t testing.TB, packages ...string) string {
	t.Helper()
	return need(t, string(r)+"-"+packages[0], packages, func(ctx context.Context, dir, scratch string) error {
		return r.unpack(ctx, dir, scratch, append([]string{"download"}, packages...))
	})
}

// Programs is Unpack with all that the packages depend on, down to the C library. The programs that
// match a shell pattern, such as "usr/bin/s*", are changed to use these libraries, so that they run on
// an older release. They need no variable for it, which their children would inherit.
func (r Release) Programs(t testing.TB, pattern string, packages ...string) string {
	t.Helper()
	fetch := append([]string{"install", "--yes", "--download-only", "--no-install-recommends", "patchelf"}, packages...)
	recipe := append([]string{pattern, relocate}, packages...)
	return need(t, string(r)+"-"+packages[0], recipe, func(ctx context.Context, dir, scratch string) error {
		if err := r.unpack(ctx, dir, scratch, fetch); err != nil {
			return err
		}
		_, err := run(ctx, dir, "sh", "-ec", relocate, "sh", pattern)
		return err
	})
}

// relocate sets the loader and DT_RPATH of the programs $1; unlike DT_RUNPATH, that also applies to their
// plugins. Modules of the name service remain the machine's.
const relocate = `lib=$PWD/usr/lib/$(uname -m)-linux-gnu
loader=$(echo "$lib"/ld-linux-*)
patchelf() { "$loader" --library-path "$lib" usr/bin/patchelf "$@"; }
rm -f "$lib"/libnss_*
for program in $1; do
	[ ! -L "$program" ] && private=$(patchelf --print-rpath "$program") || continue
	patchelf --set-interpreter "$loader" "$program"
	patchelf --force-rpath --set-rpath "$lib${private:+:$PWD$private}" "$program"
done`

// unpack runs apt-get with the arguments fetch, and unpacks what it has downloaded.
func (r Release) unpack(ctx context.Context, dir, scratch string, fetch []string) error {
	apt, err := r.configure(ctx, scratch)
	if err != nil {
		return err
	}
	for _, args := range [][]string{{"update", "--error-on=any"}, fetch} {
		if _, err := run(ctx, scratch, slices.Concat(apt, args)...); err != nil {
			return err
		}
	}
	_, err = run(ctx, scratch, "sh", "-ec", `for deb in *.deb; do dpkg-deb --extract "$deb" "$0"; done`, dir)
	return err
}

// aptConfig is read after the machine's configuration, so proxies still apply. It moves all of
// apt's state into one directory, and drops the hooks, which act on the machine.
const aptConfig = `Dir::Etc::SourceList "%[1]s/sources.list";
Dir::Etc::SourceParts "-";
Dir::State "%[1]s";
Dir::State::status "/dev/null";
Dir::Cache "%[1]s";
Dir::Cache::archives "%[1]s";
Dir::Log "%[1]s";
Debug::NoLocking "true";
Acquire::Retries "3";
APT::Default-Release "";
#clear APT::Update;
#clear DPkg;
`

// configure returns an apt-get command that knows only this release, and no installed package.
func (r Release) configure(ctx context.Context, scratch string) ([]string, error) {
	mirrors, err := run(ctx, scratch, "apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian")
	if err != nil || mirrors == "" {
		return nil, fmt.Errorf("%w: apt knows no Debian mirror (on Debian, run apt-get update)", errUnavailable)
	}
	mirror, _, _ := strings.Cut(mirrors, "\n")
	source := fmt.Appendf(nil, "deb [signed-by=%s target=Packages] %s %s main\n", archiveKeyring, mirror, r)
	config := filepath.Join(scratch, "apt.conf")
	return []string{"apt-get", "--quiet", "--config-file", config}, errors.Join(
		os.MkdirAll(filepath.Join(scratch, "lists", "partial"), 0o755),
		os.WriteFile(filepath.Join(scratch, "sources.list"), source, 0o644),
		os.WriteFile(config, fmt.Appendf(nil, aptConfig, scratch), 0o644),
	)
}
