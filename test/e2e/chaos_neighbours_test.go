package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/lampause/lampause/test/chaos"
)

// secondJob appends to a log, and replaces a file by one that depends on it, until the file $1 exists.
const secondJob = `i=0; echo 0 >second.sum; : >second.log
until [ -e "$1" ]; do
	i=$((i + 1)); read -r sum <second.sum
	echo $((sum + i)) >second.new && mv second.new second.sum || exit 1
	echo "$i $sum" >>second.log; sleep 0.2
done
echo $i`

// neighbours share the directory of a round's job: an outsider, and a second job. That job has a cluster
// of its own, so that the plan's faults and its promise concern the first alone.
type neighbours struct {
	*cluster
	work     string
	second   *run
	failed   bool // the second job has lost its node
	outsider *chaos.Outsider
	stop     func() error // stops the outsider
}

// begin starts both in the directory work.
func (n *neighbours) begin(work string, u user, seed uint64) {
	n.work, n.outsider = work, chaos.NewOutsider(work, u.uid, seed)
	n.second = n.start(time.Hour, "-wdir", work, "--ckpt-interval", "2s", "sh", "-c", secondJob, "sh", filepath.Join(n.dir, "end"))
	ctx, cancel := context.WithCancel(n.t.Context())
	ended := make(chan error, 1)
	go func() {
		var err error
		for ; err == nil && ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			err = n.outsider.Step()
		}
		ended <- err
	}()
	n.stop = sync.OnceValue(func() error { cancel(); return <-ended })
	n.t.Cleanup(func() { _ = n.stop() }) // of a round that was broken off
}

// disturb has the second job lose its node, once, if it has a checkpoint.
func (n *neighbours) disturb() {
	if !n.failed && !n.second.ended() && n.job(1).Epoch > 0 {
		n.failed = true
		n.must("lam", "fail", string(n.nodeOf(1, 0)))
	}
}

// collect ends both, and removes their files. It returns what is wrong with these.
func (n *neighbours) collect() error {
	n.must("/bin/touch", filepath.Join(n.dir, "end"))
	n.await(patience, "the end of the second job", n.second.ended)
	errs := []error{n.stop(), n.outsider.Collect()}
	code, out := n.second.wait()
	steps, sum, log := 0, 0, ""
	if _, err := fmt.Sscan(out, &steps); err != nil || code != 0 {
		errs = append(errs, fmt.Errorf("second job: exit code %d, output %q\n%s", code, out, n.second.err.String()))
	}
	for i := 1; i <= steps; i++ {
		log, sum = log+fmt.Sprintln(i, sum), sum+i
	}
	for name, want := range map[string]string{"second.log": log, "second.sum": fmt.Sprintln(sum)} {
		path := filepath.Join(n.work, name)
		got, err := os.ReadFile(path)
		if err == nil && string(got) != want {
			err = fmt.Errorf("%s has %q, not %q", name, got, want)
		}
		errs = append(errs, err, os.Remove(path))
	}
	return errors.Join(errs...)
}
