package solo

import (
	"context"
	"fmt"
	"os"
	"sync"

	"github.com/lampause/lampause/internal/kernel/devices"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// watchGPUs warns if a process below root opens a GPU, until stop is called.
func watchGPUs(ctx context.Context, root int) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		text := devices.AwaitGPU(ctx, func() map[int]string {
			whose := map[int]string{}
			pids, _ := procfs.Tree(root) // none: the program has ended
			for _, pid := range pids {
				whose[pid] = "the program"
			}
			return whose
		})
		if text != "" {
			_, _ = fmt.Fprintln(os.Stderr, "lam: "+text) // nowhere to report it
		}
	})
	return func() {
		cancel()
		watching.Wait()
	}
}
