package tree

import (
	"runtime"

	"golang.org/x/sync/errgroup"
)

// Gather calls read for each of the items on all cores, and returns the results in their order, or one of the errors.
func Gather[I, T any](items []I, read func(I) (T, error)) ([]T, error) {
	out := make([]T, len(items))
	var eg errgroup.Group
	eg.SetLimit(runtime.GOMAXPROCS(0))
	for i, item := range items {
		eg.Go(func() (err error) {
			out[i], err = read(item)
			return err
		})
	}
	return out, eg.Wait()
}

// checkEach adds the obstacles that check finds in each process.
func checkEach(procs []*Process, obs *Obstacles, check func(*Process, *Obstacles) error) error {
	found, err := Gather(procs, func(q *Process) (*Obstacles, error) {
		own := &Obstacles{Retry: true}
		return own, check(q, own)
	})
	for _, own := range found {
		obs.Join(own)
	}
	return err
}
