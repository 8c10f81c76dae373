package migrate

import "github.com/lampause/lampause/job"

// FilePolicy says what happens to regular files that the program had open for writing.
//
// Deprecated: Use job.FilePolicy.
type FilePolicy = job.FilePolicy

// The file policies.
//
// Deprecated: Use the constants of package job.
const (
	FilesTruncate = job.FilesTruncate
	FilesSeek     = job.FilesSeek
	FilesVerify   = job.FilesVerify
	FilesSave     = job.FilesSave
)
