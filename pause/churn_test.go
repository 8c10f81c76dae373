package pause

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// The memory of testdata/c/churn.c: four slots with gaps between them, and a table below the first.
const (
	churnBase = 0x200000000000
	churnSlot = 4 << 20
)

// churn drives that program and its checkpoints.
type churn struct {
	t     *testing.T
	p     *program
	send  *os.File // its standard input
	pod   *Pod
	dir   *image.JobDir
	rnd   *rand.Rand
	epoch job.Epoch
	wrote int64 // by the last checkpoint
}

func newChurn(t *testing.T, b Backing, seed uint64) *churn {
	t.Helper()
	c := &churn{t: t, rnd: rand.New(rand.NewPCG(seed, 0))}
	exe := os.Getenv("LAM_TEST_CHURN") // for guests, which have no compiler
	if exe == "" {
		exe = build(t, "churn")
	}
	stdin, send, err := os.Pipe()
	c.must(err)
	t.Cleanup(func() { _ = send.Close() })
	c.send = send
	c.order('c')
	var st unix.Stat_t
	c.must(unix.Fstat(int(stdin.Fd()), &st))
	c.p = startFrom(t, stdin, exe, filepath.Join(t.TempDir(), "mapped"))
	c.p.ext = append(c.p.ext, External{Name: "stdin", Dev: st.Dev, Ino: st.Ino})
	c.pod, c.dir = newPodBacked(t, nil, b, c.p)
	return c
}

func (c *churn) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *churn) order(op rune) {
	_, err := fmt.Fprintf(c.send, "0 %c %d\n", op, c.rnd.Int32())
	c.must(err)
}

// cycleSwap has root turn swap off and on again, in a guest that offers it.
func (c *churn) cycleSwap() {
	if fifo := os.Getenv("LAM_TEST_SWAPOFF"); fifo != "" {
		c.must(os.WriteFile(fifo+".ask", []byte("\n"), 0))
		reply, err := os.ReadFile(fifo + ".reply")
		if string(reply) != "0\n" {
			c.t.Fatalf("swapoff and swapon: status %q, %v", reply, err)
		}
	}
}

// play runs a script. Small letters are operations of the program. C is a checkpoint, A an abandoned one,
// R a rollback, O a checkpoint by another engine, and S is cycleSwap.
func (c *churn) play(script string) {
	c.t.Log(script)
	for _, op := range script {
		switch op {
		case 'C':
			c.epoch++
			c.wrote = writeCheckpoint(c.t, c.pod, c.dir, c.epoch).NewBytes
			c.must(c.pod.Commit(testCtx(c.t), c.epoch))
			c.compare()
		case 'A':
			c.epoch++
			_, err := capture(testCtx(c.t), c.pod, c.epoch)
			c.must(err)
			c.must(c.pod.Abandon(testCtx(c.t), c.epoch))
		case 'R':
			rollBack(c.t, c.pod, c.pod.committed.epoch, 1)
			c.compare()
		case 'O':
			other, _ := newPodBacked(c.t, nil, BackingCopy, c.p)
			_, err := capture(testCtx(c.t), other, 1)
			c.must(err)
			c.must(other.Close())
		case 'S':
			c.cycleSwap()
		default:
			c.order(op)
			if line, err := c.p.out.ReadString('\n'); line != "ready\n" {
				c.t.Fatalf("after epoch %d, operation %c: %q, %v", c.epoch, op, line, err)
			}
		}
	}
}

// compare compares the committed epoch and its image with the slots of the program, which is idle.
func (c *churn) compare() {
	mem, err := os.Open(fmt.Sprintf("/proc/%d/mem", c.p.pid()))
	c.must(err)
	defer func() { _ = mem.Close() }()
	tags, have := make([]byte, 4*churnSlot/pageSize*4), make([]byte, pageSize)
	_, err = mem.ReadAt(tags, churnBase-2*churnSlot)
	c.must(err)
	snap := c.pod.committed
	pages := snap.Procs[0].Pages
	slots := kernel.Range{Start: churnBase, End: churnBase + 8*churnSlot}
	c.must(pages.Each(testCtx(c.t), 1, func(addr uint64, data []byte) error {
		for ; len(data) > 0 && slots.Contains(addr); addr, data = addr+pageSize, data[pageSize:] {
			if _, err := mem.ReadAt(have, int64(addr)); err != nil {
				return err
			}
			slot, page := (addr-churnBase)/(2*churnSlot), addr%churnSlot/pageSize
			lazy := tags[4*(slot*churnSlot/pageSize+page)+3] >= 0x80 // may vanish at any time
			if !lazy && !bytes.Equal(have, data[:pageSize]) {
				return fmt.Errorf("epoch %d: page %d of slot %d differs", snap.epoch, page, slot)
			}
		}
		return nil
	}))
	if c.pod.cfg.Backing != BackingDisk {
		compareImage(c.t, snap, c.dir, snap.epoch)
	}
}

// TestChurnCases has one script for each way in which contents change without a mark.
func TestChurnCases(t *testing.T) {
	for name, script := range map[string]string{
		"zero pages":     "CzzzzCzzzRc",
		"lazily freed":   "ClRocCllllllRoc",
		"moved":          "CxCxCmCmCxRc",
		"another engine": "CwOCwORc",
		"merged pages":   "CCjCjRc",
		"unmerged pages": "CCjCjeCRc",
		"swapoff":        "CwwwoSCwwwoSRc",
		"abandoned":      "CwAwCwAwRCc",
	} {
		t.Run(name, func(t *testing.T) { newChurn(t, BackingDisk, 1).play(script) })
		t.Run(name+" by sums", func(t *testing.T) {
			t.Setenv(kernel.WithoutEnv, string(kernel.PagemapScan))
			newChurn(t, BackingDisk, 1).play(script)
		})
	}
}

// TestChurnAtRandom also wants checkpoints to be small while the program changes little.
func TestChurnAtRandom(t *testing.T) {
	const ops = "wwwdzzllonmxpfhbcCCCCCARRRO"
	seeds := uint64(3)
	if os.Getenv("LAM_TEST_LONG") != "" {
		seeds = 30
	}
	for seed := range seeds {
		b := []Backing{BackingDisk, BackingCopy, BackingFork}[seed%3]
		t.Run(fmt.Sprint(b, seed), func(t *testing.T) {
			c := newChurn(t, b, seed)
			c.play("CwC")
			if c.wrote > churnSlot {
				t.Errorf("the second checkpoint wrote %d bytes", c.wrote)
			}
			script := make([]byte, tier.Pick(50, 25))
			for i := range script {
				script[i] = ops[c.rnd.IntN(len(ops))]
			}
			c.play(string(script) + "Roc")
		})
	}
}
