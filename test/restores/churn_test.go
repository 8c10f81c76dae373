package restores

import (
	"bytes"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// The memory of churn.c: four slots with gaps between them, and its model below the first. That has a tag of four
// bytes for each page of five slots, and then a page that every command writes.
const (
	churnBase    = 0x200000000000
	churnSlot    = 4 << 20
	churnEnd     = churnBase + 8*churnSlot
	churnModel   = churnBase - 2*churnSlot
	churnCounter = churnModel + 5*churnSlot/image.PageSize*4
)

// Operations of churn.c: those that change 2 MB at most, and those on whole slots.
const (
	smallOps = "wwkkdzzllsssiiugvprfab"
	largeOps = "nmxxxythhoc"
)

// churner drives pause/testdata/c/churn.c, which checks every byte of its memory against a model.
type churner struct {
	*puppet
	rnd   *rand.Rand
	guest bool           // the kernel has swap, and no write protection
	model []byte         // at the last checkpoint
	count map[string]int // what has happened
}

func newChurner(t *testing.T, flags ...string) *churner {
	t.Helper()
	program := os.Getenv("LAM_TEST_CHURN") // guests have no compiler
	seed, err := tier.Seed()
	must(t, err)
	c := &churner{rnd: rand.New(rand.NewPCG(seed, 0)), guest: program != "", count: map[string]int{}}
	if !c.guest {
		needNamespaces(t)
		program = progtest.Build(t, "../../pause/testdata/c/churn.c", flags...)
	}
	c.puppet = startSpec(t, pause.BackingAuto, pid1.Spec{Path: program, Argv: []string{"churn", "mapped"}, Session: true})
	c.run("c", 0)
	must(t, c.pod.Close())
	c.keepBy(pause.BackingAuto, 0)
	c.attach(c.pid)
	return c
}

// keepBy says how the next engine keeps memory.
func (c *churner) keepBy(b pause.Backing, budget int64) {
	c.tune = func(cfg *pause.Config) {
		cfg.Backing, cfg.Budget = b, budget
		cfg.Lingered = func(time.Duration) {}
	}
}

func (c *churner) run(ops string, seed int) {
	c.t.Helper()
	c.t.Logf("%s %d", ops, seed)
	if reply := c.do(0, ops, seed); reply != "ready" {
		c.t.Fatalf("after epoch %d, %s: %s", c.epoch, ops, reply)
	}
}

// change has the program do a few operations at random.
func (c *churner) change() {
	c.t.Helper()
	ops := make([]byte, 2+c.rnd.IntN(4))
	for i := range ops {
		from := smallOps
		if c.rnd.IntN(12) == 0 {
			from = largeOps
		}
		ops[i] = from[c.rnd.IntN(len(from))]
	}
	c.run(string(ops), int(c.rnd.Int32()))
}

func (c *churner) read(addr uint64, size int) []byte {
	c.t.Helper()
	mem, err := os.Open(procfs.Path(c.pid, "mem"))
	must(c.t, err)
	defer func() { _ = mem.Close() }()
	data := make([]byte, size)
	_, err = mem.ReadAt(data, int64(addr))
	must(c.t, err)
	return data
}

func (c *churner) readModel() []byte {
	return c.read(churnModel, churnCounter+image.PageSize-churnModel)
}

// pagesWith counts the pages of a range whose entries in pagemap have a bit.
func (c *churner) pagesWith(bit, start, end uint64) int {
	c.t.Helper()
	pagemap, err := os.Open(procfs.Path(c.pid, "pagemap"))
	must(c.t, err)
	defer func() { _ = pagemap.Close() }()
	found, err := kernel.New(nil).PagemapRead(pagemap, c.pid, []kernel.Range{{Start: start, End: end}}, func(e uint64) bool { return e&bit != 0 })
	must(c.t, err)
	return int(kernel.Total(found) / image.PageSize)
}

// note counts an event that is about to happen, and the pages that it finds in swap.
func (c *churner) note(event string) {
	c.count[event]++
	c.count["pages in swap at "+event] += c.pagesWith(kernel.EntrySwapped, churnBase, churnEnd)
}

// verify wants the program to have that model, and memory that agrees with it.
func (c *churner) verify(model []byte) {
	c.t.Helper()
	if !bytes.Equal(c.readModel(), model) {
		c.t.Fatalf("after epoch %d: the model is of another moment", c.epoch)
	}
	c.run("c", 0)
}

// commit changes memory and takes a checkpoint, which counts as incremental if it writes less than half.
func (c *churner) commit() {
	c.t.Helper()
	c.change()
	c.note("epochs")
	c.checkpoint()
	old := c.model
	c.model = c.readModel()
	if size := c.compareImage(old); c.written.NewBytes < size/2 {
		backing, _, _ := strings.Cut(c.captured.Backing, ":")
		c.count["incremental epochs"]++
		c.count["incremental epochs by "+backing]++
	}
	must(c.t, c.images.RemoveBefore(c.epoch))
}

// changedSince returns the pages of the slots that have other tags than in an older model, and cannot vanish.
func (c *churner) changedSince(old []byte) (list []kernel.Range) {
	const perSlot, lazy = churnSlot / image.PageSize, 0x80
	for n := range uint64(4 * perSlot) {
		if tag := c.model[4*n:][:4]; tag[3] < lazy && (old == nil || !bytes.Equal(tag, old[4*n:][:4])) {
			at := churnBase + n/perSlot*2*churnSlot + n%perSlot*image.PageSize
			list = append(list, kernel.Range{Start: at, End: at + image.PageSize})
		}
	}
	return kernel.Joined(list)
}

// compareImage compares the last image with the program, where that has changed since an older model. It returns how
// much data the image has.
func (c *churner) compareImage(old []byte) int64 {
	c.t.Helper()
	r := c.image()
	defer func() { _ = r.Close() }()
	pages, err := r.Process(firstPID)
	must(c.t, err)
	changed := c.changedSince(old)
	for _, run := range pages.Overlapping(churnBase, churnEnd) {
		parts := kernel.Intersect(changed, []kernel.Range{{Start: run.Addr, End: run.End()}})
		if len(parts) == 0 {
			continue
		}
		stored := make([]byte, run.Len())
		must(c.t, pages.ReadAt(run.Addr, stored))
		for _, part := range parts {
			if !bytes.Equal(stored[part.Start-run.Addr:part.End-run.Addr], c.read(part.Start, int(part.Len()))) {
				c.t.Fatalf("epoch %d, %s: %x-%x differs in the image", c.epoch, c.captured.Backing, part.Start, part.End)
			}
		}
	}
	data, _ := pages.Pages()
	return int64(data) * image.PageSize
}

func (c *churner) goBack() {
	c.t.Helper()
	c.change()
	c.note("rollbacks")
	c.load = c.rnd.IntN(2) == 0
	must(c.t, c.rollBack())
	c.verify(c.model)
}

// move sends memory ahead in rounds, between and during which the program changes it. Then the standby takes over.
func (c *churner) move() {
	c.t.Helper()
	c.keepStandby()
	for range 1 + c.rnd.IntN(3) {
		c.change()
		c.note("rounds")
		c.sendAhead(c.change)
	}
	c.change()
	c.note("moves")
	model := c.readModel()
	if o := c.takeOver(); o.Same.Bytes() > o.Present.Bytes()/2 {
		c.count["moves with most memory sent ahead"]++
	}
	c.verify(model)
}

// live takes the checkpoints of one engine, with rollbacks between them. A standby may follow the last ones.
func (c *churner) live(epochs int) {
	c.t.Helper()
	for left := epochs; left > 0; left-- {
		if left == 2 && c.rnd.IntN(3) == 0 {
			c.keepStandby()
		}
		c.commit()
		for c.rnd.IntN(4) == 0 {
			c.goBack()
		}
	}
}

// TestChurnThroughRecoveries takes one program through incremental epochs, rollbacks, restarts and moves. The case
// churn of the guests runs it at length, and so does LAM_TEST_LONG.
func TestChurnThroughRecoveries(t *testing.T) {
	tier.Engine(t)
	churnThroughRecoveries(t, newChurner(t))
}

// TestMremapCallerThroughRecoveries does that with sums in place of a userfaultfd.
func TestMremapCallerThroughRecoveries(t *testing.T) {
	tier.Engine(t)
	churnThroughRecoveries(t, newChurner(t, "-DIMPORT_MREMAP"))
}

func churnThroughRecoveries(t *testing.T, c *churner) {
	t.Helper()
	keepers := []struct {
		backing pause.Backing
		budget  int64
		held    bool
	}{
		{backing: pause.BackingAuto},
		{backing: pause.BackingCopy, held: true},
		{backing: pause.BackingFork},
		{backing: pause.BackingDisk},
		{backing: pause.BackingAuto, budget: churnSlot / 2}, // room for small changes only
	}
	lives, epochs, want := len(keepers), 7, map[string]int{"incremental epochs": 15, "rollbacks": 1}
	if os.Getenv("LAM_TEST_LONG") != "" {
		lives, epochs, want = 4*len(keepers), 12, map[string]int{"incremental epochs": 200, "rollbacks": 50, "moves": 10}
	}
	if c.guest {
		lives, epochs, want = 4*len(keepers), 12, map[string]int{
			"incremental epochs": 200, "rollbacks": 50, "moves with most memory sent ahead": 5,
			"incremental epochs by copy": 20, "incremental epochs by fork": 20, "incremental epochs by disk": 20, "incremental epochs by held": 20,
			"pages in swap at epochs": 1000, "pages in swap at rollbacks": 1000, "pages in swap at rounds": 100, "pages in swap at moves": 100,
		}
	}
	for life := 0; life < lives || life < 2*lives && c.count["incremental epochs"] < want["incremental epochs"]; life++ {
		c.held = keepers[life%len(keepers)].held
		c.live(epochs)
		next := keepers[(life+1)%len(keepers)]
		if c.keepBy(next.backing, next.budget); life%2 == 0 {
			c.move()
		} else {
			c.count["restarts"]++
			c.restart()
			c.verify(c.model)
		}
	}
	t.Log(c.count)
	for what, least := range want {
		if c.count[what] < least {
			t.Errorf("%d %s, want %d or more", c.count[what], what, least)
		}
	}
}

// TestChurnWhilePagesAreSent exchanges two mappings while a round reads them, and puts them back before the next.
// Both scans find the same sums.
func TestChurnWhilePagesAreSent(t *testing.T) {
	t.Run("protected", func(t *testing.T) { exchangeWhileSent(newChurner(t)) })
	t.Run("by sums", func(t *testing.T) { exchangeWhileSent(newChurner(t, "-DIMPORT_MREMAP")) })
}

func exchangeWhileSent(c *churner) {
	for _, before := range []string{"c", "yyyy"} {
		c.run(before, 1)
		for seed := range 2 {
			c.keepStandby()
			c.sendAhead(func() { c.run("x", seed) })
			c.run("x", seed)
			model := c.readModel()
			c.takeOver()
			c.verify(model)
		}
	}
}
