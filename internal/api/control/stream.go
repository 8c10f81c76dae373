package control

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// Output calls take with every frame of the job's output until the job has
// ended and all of it was passed on. at returns the position from which to
// read; it is asked whenever the stream is opened anew, because the lamd at its
// other end died. Frames may repeat what was seen before and go back to lower
// offsets after a rollback of the job. Frames are passed on from one goroutine,
// the caller's, who has to Acknowledge them.
//
// Expected errors: *apierror.Error, also when a part of the output is lost for good;
// the context's; whatever take returned.
func (c *Client) Output(ctx context.Context, id job.ID, at func() Cursor, take func(job.Output) error) error {
	path := func() string {
		if from := at().String(); from != "" {
			return jobPath(id, "/output?ack=1&from="+url.QueryEscape(from))
		}
		return jobPath(id, "/output?ack=1")
	}
	return follow(ctx, c, path, func(l line, _ bool) (bool, error) {
		switch {
		case l.Lost != "":
			return true, apierror.New(apierror.Ended, "%s", l.Lost).WithExit(job.ExitInternal)
		case l.End:
			return true, nil
		}
		return false, take(l.Output)
	})
}

// Events calls take with the events that f chooses, in the order of their
// Seq; with f.Follow until ctx ends, and no event twice.
//
// Expected errors: *apierror.Error; the context's; whatever take returned.
func (c *Client) Events(ctx context.Context, f EventFilter, take func(Event) error) error {
	type line struct {
		Event
		StreamEnd
	}
	return follow(ctx, c, func() string { return "/v1/events" + f.query(c.Old) }, func(l line, old bool) (bool, error) {
		if l.End {
			return true, nil
		}
		if l.Seq != 0 && l.Seq <= f.After {
			return false, nil
		}
		f.After = max(f.After, l.Seq)
		l.Old = old
		return false, take(l.Event)
	})
}

// takeError wraps what the consumer of a stream returned.
type takeError struct{ err error }

func (e *takeError) Error() string { return e.err.Error() }
func (e *takeError) Unwrap() error { return e.err }

// follow reads the stream at path to the line at which take says that it has
// ended. A stream that breaks, or stops before that, is opened anew.
func follow[T any](ctx context.Context, c *Client, path func() string, take func(line T, old bool) (bool, error)) error {
	for {
		err := lines(ctx, c, path(), take)
		var taken *takeError
		var refused *apierror.Error
		switch {
		case err == nil:
			return nil
		case errors.As(err, &taken):
			return taken.err
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.As(err, &refused):
			return err
		}
		if !wait.Sleep(ctx, retryPause) {
			return context.Cause(ctx)
		}
	}
}

// lines reads one stream of JSON lines, to its end.
func lines[T any](ctx context.Context, c *Client, path string, take func(line T, old bool) (bool, error)) error {
	resp, err := c.send(ctx, request{method: http.MethodGet, path: path, again: true, silence: readTimeout, patient: true, stream: true})
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	old := c.isOld(resp)
	dec := NewLineDecoder(resp.Body)
	for {
		var v T
		if err := dec.Decode(&v); err != nil {
			c.distrust()
			return fmt.Errorf("stream %s: %w", path, &cutError{err})
		}
		if end, err := take(v, old); err != nil {
			return &takeError{err}
		} else if end {
			return nil
		}
	}
}
