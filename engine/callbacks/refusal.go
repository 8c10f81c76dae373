package callbacks

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/process/wishes"
)

// Refusal names the programs that are not ready, one in each line.
type Refusal struct{ Lines []string }

// Error lists all of them.
func (r *Refusal) Error() string { return strings.Join(r.Lines, ", ") }

// refusal words an error for users, with podapi.ErrRetry if no callback is at fault. If the request was cancelled, the
// error gives the cause.
func refusal(ctx context.Context, err error, whose map[int]string) error {
	no, named := errors.AsType[*wishes.Refusal](err)
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return context.Cause(ctx)
	case !named:
		return err
	case slices.ContainsFunc(no.Objections, func(o wishes.Objection) bool { return o.Callback != "" }):
		return &Refusal{texts(no.Objections, whose)}
	}
	return fmt.Errorf("%w: %w", &Refusal{texts(no.Objections, whose)}, podapi.ErrRetry)
}

// texts names programs by their ranks.
func texts(list []wishes.Objection, whose map[int]string) (lines []string) {
	for _, o := range list {
		who := fmt.Sprintf("%s (%s)", whose[o.PID], o.Program)
		if o.Callback != "" {
			who = fmt.Sprintf("callback %q of %s", o.Callback, who)
		}
		lines = append(lines, who+" "+o.Why)
	}
	return lines
}
