package images

import (
	"bytes"
	"context"
	"io"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lampause/lampause/lamd/internal/leftover"
)

// TestMain is the process of a job's owner, too.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == Command {
		os.Exit(OwnerMain(context.Background(), os.Stdin, os.Stdout, os.Stderr))
	}
	if len(os.Args) == 2 && os.Args[1] == leftover.Command {
		os.Exit(forget())
	}
	goleak.VerifyTestMain(m)
}

// forget hangs, as on a file server that does not answer, for a job that is named so.
func forget() int {
	order, err := io.ReadAll(os.Stdin)
	if err == nil && bytes.Contains(order, []byte(hanging)) {
		time.Sleep(time.Minute) // killed before
	}
	return leftover.Main(bytes.NewReader(order), os.Stderr)
}

const hanging = "hanging"
