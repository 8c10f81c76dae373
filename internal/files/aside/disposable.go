package aside

import (
	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/job"
)

// Disposable reports whether a file outside of a job's directories is a cache, or temporary space of the
// job or of its MPI. No result depends on whether it is rolled back.
func Disposable(path string) bool {
	const hex = "[0-9a-f][0-9a-f][0-9a-f][0-9a-f]"
	return IsCache(path) || IsSession(path) || job.Exempt(path, []string{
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

// IsCache is Disposable for what outlives the job.
func IsCache(path string) bool {
	return job.Exempt(path, []string{"/var/cache", ".cache", "__pycache__", ".ccache", ".nv", ".fontconfig"})
}
