package job

import (
	"cmp"
	"fmt"
)

// Label names a job in messages. The owner of a batch job knows neither its cluster nor its number there.
type Label struct {
	ID    ID
	Batch string // the id in the batch system, if any
}

// String returns the id that the owner knows.
func (l Label) String() string { return cmp.Or(l.Batch, l.ID.String()) }

// Hint formats a part of a message that names mpirun's options or a cluster's commands. A batch job gets "".
func (l Label) Hint(format string, args ...any) string {
	return l.Either(fmt.Sprintf(format, args...), "")
}

// Either returns the words for this kind of job.
func (l Label) Either(cluster, batch string) string {
	if l.Batch != "" {
		return batch
	}
	return cluster
}
