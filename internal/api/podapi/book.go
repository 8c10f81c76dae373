package podapi

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/lampause/lampause/job"
)

// A recovery changes a few lines of a job's address book. Sending the whole book to every survivor would
// grow with the square of the job. So a survivor answers OpStop with a checksum of its other lines, and
// gets only the changed ones if that is the leader's, too.

// BookSum returns a checksum of the lines of book that are not those of lost pods.
func BookSum(book []job.PodAddress, lost []job.PodIndex) string {
	gone := make(map[job.PodIndex]bool, len(lost))
	for _, p := range lost {
		gone[p] = true
	}
	h := sha256.New()
	for _, a := range book {
		if !gone[a.Pod] {
			fmt.Fprintln(h, a.Pod, a.IP, a.MAC, a.Hostname, a.Host)
		}
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:16])
}

// NewBook returns the address book that q gives a pod that has old; nil if q has none.
func (q *PhaseRequest) NewBook(old []job.PodAddress) []job.PodAddress {
	if len(q.Moved) == 0 {
		return q.Book
	}
	moved := make(map[job.PodIndex]job.PodAddress, len(q.Moved))
	for _, a := range q.Moved {
		moved[a.Pod] = a
	}
	book := slices.Clone(old)
	for i := range book {
		if a, ok := moved[book[i].Pod]; ok {
			book[i] = a
		}
	}
	return book
}
