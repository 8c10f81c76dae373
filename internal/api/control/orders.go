package control

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
)

// command gives an order that is harmless when it is carried out twice, and whose refusal is final.
func (c *Client) command(ctx context.Context, path string, out any) error {
	return acrossLeaders(ctx, func() error { return c.call(ctx, request{method: http.MethodPost, path: path}, out) })
}

// acrossLeaders repeats a request that was cut off by a change of leader. A healthy cluster changes its leader, too.
func acrossLeaders(ctx context.Context, ask func() error) error {
	const minRepeats = 2 // one checkpoint may take longer than retryFor
	err := ask()
	deadline := time.Now().Add(retryFor)
	for n := 0; leaderLost(err) && (n < minRepeats || time.Now().Before(deadline)) && wait.Sleep(ctx, retryPause); n++ {
		err = ask()
	}
	return err
}

// leaderLost reports whether a request got no answer from the leader, in a cluster that can elect another.
func leaderLost(err error) bool {
	var e *apierror.Error
	return errors.Is(err, errLost) || errors.As(err, &e) && e.Code == apierror.Unavailable && !e.Tell && !errors.Is(err, ErrNoDaemon)
}
