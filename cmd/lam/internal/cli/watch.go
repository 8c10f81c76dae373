package cli

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
)

const (
	// watchEvery is how often a watched listing is refreshed.
	watchEvery = time.Second
	// watchPatience is how long the cluster may fail to answer a watch, as it
	// does between two leaders.
	watchPatience = 15 * time.Second
)

// watchHelp describes --watch.
const watchHelp = "print the list again whenever it changes, until Ctrl-C"

// listing completes a command that shows what a lamd reports, and has no arguments.
func listing[T any](a *App, cmd *cobra.Command, ask func(*control.Client, context.Context) (T, error), show func(printer, T) error) *cobra.Command {
	var watch bool
	cmd.Args = cmdline.Exactly()
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := a.Client()
		if err != nil {
			return err
		}
		return a.printer().list(cmd.Context(), watch, func(out printer) error {
			is, err := ask(c, cmd.Context())
			if err != nil {
				return err
			}
			return show(out, is)
		})
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, watchHelp)
	return cmd
}

// list shows a listing once, or with watch again whenever it has changed: on a
// terminal in place of the one before, elsewhere after it. It ends with ctx,
// which is no error, or when show has failed for too long.
func (out printer) list(ctx context.Context, watch bool, show func(printer) error) error {
	if !watch {
		return show(out)
	}
	return out.watch(ctx, watchEvery, watchPatience, show)
}

func (out printer) watch(ctx context.Context, every, patience time.Duration, show func(printer) error) error {
	var last string
	var good time.Time // when show succeeded last
	for {
		var b bytes.Buffer
		frame := *out.Output
		frame.Stdout = &b
		err := show(printer{&frame})
		switch {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // Ctrl-C is how one ends it
		case err == nil:
			good = time.Now()
		case good.IsZero() || time.Since(good) > patience:
			return err
		default:
			b.Reset()
			fmt.Fprintf(&b, "%v\n", err)
		}
		if b.String() != last {
			last = b.String()
			wipe := ""
			if out.Terminal {
				wipe = "\x1b[H\x1b[2J"
			}
			if _, err := fmt.Fprint(out.Stdout, wipe, last); err != nil {
				return fmt.Errorf("print: %w", err)
			}
		}
		if !wait.Sleep(ctx, every) {
			return nil
		}
	}
}
