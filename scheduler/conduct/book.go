package conduct

import (
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// tellBook returns what gives each survivor the new address book: the lines of the lost pods if it has all
// others (podapi.BookSum), else the whole book.
func (c *conductor) tellBook() func(job.PodIndex, *podapi.PhaseRequest) {
	r, lost := c.rec, c.rec.r.LostPods()
	sum, moved := podapi.BookSum(c.book, lost), make([]job.PodAddress, len(lost))
	for i, p := range lost {
		moved[i] = c.book[p]
	}
	return func(p job.PodIndex, q *podapi.PhaseRequest) {
		if q.Lost = lost; r.books[p] == sum {
			q.Moved = moved
		} else {
			q.Book = c.book
		}
	}
}
