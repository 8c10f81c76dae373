package process

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/ptrace"
)

// PermitReaders lets other processes of the same user read the memory of a restarted process that
// had allowed this. MPI ranks allow it, to read long messages from each other, on machines where
// the kernel restricts it to ancestors (Yama). The kernel does not expose what a process has
// allowed. So the permission goes to every process that maps a library known to grant it at
// startup. Source: PR_SET_PTRACER(2const).
//
// Expected errors: those of ptrace.Batch.RunAll.
func PermitReaders(ctx context.Context, f *ptrace.Frozen, p *image.Process) error {
	if !slices.ContainsFunc(p.Maps, func(m image.Mapping) bool { return m.File != nil && readByOthers(m.File.Path) }) {
		return nil
	}
	const anybody = ^uint64(0) // PR_SET_PTRACER_ANY
	b := f.Batch(f.Leader())
	c := b.Call(unix.SYS_PRCTL, unix.PR_SET_PTRACER, anybody)
	if err := b.RunAll(ctx); err != nil {
		return err
	}
	if err := c.Err(); err != nil && !errors.Is(err, unix.EINVAL) { // the kernel has no Yama
		return err
	}
	return nil
}

// readByOthers recognises the parts of UCX and Open MPI that call process_vm_readv(2).
// Open MPI 5 has its own in libopen-pal, version 80.
func readByOthers(path string) bool {
	name, version, _ := strings.Cut(filepath.Base(path), ".so")
	return slices.Contains([]string{"libuct_cma", "mca_btl_vader", "mca_btl_sm", "mca_smsc_cma"}, name) ||
		name == "libopen-pal" && strings.HasPrefix(version, ".80")
}
