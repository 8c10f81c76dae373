package aside

import (
	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/job"
)

// Disposable reports whether a file outside of a job's directories is a cache or transient. What others do to it is no
// conflict, and where it has no journal, it stays as it is.
func Disposable(path string) bool { return IsCache(path) || IsTransient(path) }

// IsTransient reports whether a file is in temporary space of the job or of its MPI, or is the kernel's. It has no journal.
func IsTransient(path string) bool {
	const hex = "[0-9a-f][0-9a-f][0-9a-f][0-9a-f]"
	return IsSession(path) || job.Exempt(path, []string{
		"/dev", "/proc", "/sys",
		mask.Spool,         // where lampause's commands in a batch script reach its checkpoints
		"lam-" + hex + hex, // the private directory under lam batch
	})
}

// IsSession reports whether a file is in the session directory of an MPI or another runtime.
func IsSession(path string) bool {
	return job.Exempt(path, []string{
		"hsperfdata_*",
		"ompi.*.[0-9]*", "ompi.[0-9]*", "openmpi-sessions-*", "prte.*.[0-9]*", "prterun.*.[0-9]*", "pmix.*.[0-9]*", "spmix_appdir_*",
	})
}

// IsCache reports whether a file is in a cache that all programs of a user share.
func IsCache(path string) bool {
	return job.Exempt(path, []string{"/var/cache", ".cache", "__pycache__", ".ccache", ".nv", ".fontconfig"})
}
