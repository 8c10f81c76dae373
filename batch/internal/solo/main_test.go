package solo

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/lampause/lampause/engine/sandbox"
)

// TestMain makes the test binary the init of the namespaces that tests start.
func TestMain(m *testing.M) {
	if len(os.Args) < 2 || os.Args[1] != "proc" {
		os.Exit(m.Run())
	}
	if err := sandbox.Serve(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
