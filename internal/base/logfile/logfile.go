// Package logfile keeps the log of a process from filling a disk, or the memory if the log is in /run: jobs
// run for months.
package logfile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	stdlog "log"
	"os"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/base/wait"
)

// Bounds of a log. It lies in the runtime directory, which is often in memory.
const (
	most  = 8 << 20 // bytes
	every = time.Minute
)

// Bound cuts the log on the standard error to its newer half whenever it is too long,
// until ctx ends. It leaves anything but a regular file alone.
func Bound(ctx context.Context, log zerolog.Logger) error {
	for {
		if err := cut("/proc/self/fd/2", most); err != nil {
			log.Warn().Err(err).Msg("the log may grow without bound")
			return nil // no reason to end
		}
		if !wait.Sleep(ctx, every) {
			return nil
		}
	}
}

// TakeStandard redirects to log what libraries write to the standard logger, as
// the proxies of net/http do when a stream breaks: programs read every line as JSON.
func TakeStandard(log zerolog.Logger) {
	stdlog.SetFlags(0)
	stdlog.SetOutput(log.With().Str("level", zerolog.LevelInfoValue).Str("component", "library").Logger())
}

// cut takes the older half from a file that has more than so many bytes. Others go on
// writing at its end (O_APPEND); a line that comes in that moment may be lost.
func cut(path string, most int64) error {
	fi, err := os.Stat(path)
	if err != nil || !fi.Mode().IsRegular() || fi.Size() <= most {
		return err
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	rest, err := io.ReadAll(io.NewSectionReader(f, fi.Size()-most/2, most))
	if err == nil {
		_, rest, _ = bytes.Cut(rest, []byte("\n"))
		err = f.Truncate(0)
	}
	if err == nil {
		_, err = fmt.Fprintf(f, `{"level":"info","time":%q,"message":"earlier lines were dropped"}`+"\n%s", time.Now().Format(time.RFC3339), rest)
	}
	return errors.Join(err, f.Close())
}
