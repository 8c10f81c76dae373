package progress

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

const (
	window  = 10 * time.Second // the rate is that of so much of the past
	settled = time.Second      // a shorter past gives no rate
	barLen  = 20
)

// course follows the bytes of a command over time, and words them. Times count from its start.
type course struct {
	title  string
	stages []meter.Reading
	past   []sample      // within window, and one before it
	moved  time.Duration // when the bytes last changed
	begun  bool          // there have been bytes
}

type sample struct {
	at   time.Duration
	done int64
}

func (c *course) known() bool { return len(c.past) > 0 }

// note takes the bytes at a time.
func (c *course) note(now time.Duration, stages []meter.Reading) {
	var done int64
	for _, s := range stages {
		done += s.Done
	}
	if n := len(c.past); n > 0 {
		last := c.past[n-1].done
		if done != last {
			c.moved = now
		}
		if done < last || last == 0 { // other work has begun; or none had, which says nothing of the rate
			c.past = c.past[:0]
		}
	}
	c.stages, c.begun = stages, c.begun || done > 0
	for c.past = append(c.past, sample{now, done}); len(c.past) > 2 && now-c.past[1].at >= window; {
		c.past = c.past[1:]
	}
}

// active returns the earliest stage that is under way, else the last one that has begun, and the bytes that
// all stages have left.
func (c *course) active() (is meter.Reading, left int64) {
	for _, s := range c.stages {
		if s.Done > 0 && is.Done == is.Total {
			is = s
		}
		left += s.Total - s.Done
	}
	return is, left
}

// outlook says how long the rest will take, "" while that is not known.
func (c *course) outlook(now time.Duration, left int64) string {
	first, last := c.past[0], c.past[len(c.past)-1]
	switch {
	case now-c.moved >= window:
		return "no progress for " + usertext.Span((now - c.moved).Truncate(time.Second))
	case last.at-first.at < settled || last.done == first.done:
		return ""
	}
	const most = 1000 * time.Hour
	rest := float64(last.at-first.at) * float64(left) / float64(last.done-first.done)
	return usertext.Span((time.Duration(min(rest, float64(most))) + time.Second - 1).Truncate(time.Second)) + " left"
}

// text returns the line, in at most width columns. The bar goes first when it is too long, then the title.
func (c *course) text(now time.Duration, width int) string {
	var forms []string
	switch s, left := c.active(); {
	case s.Done == 0 && !c.begun:
		forms = []string{fmt.Sprintf("%s: preparing (%s)", c.title, usertext.Span(now.Truncate(time.Second)))}
	case s.Done == 0: // between a checkpoint and a recovery, or after the last of them
		forms = []string{fmt.Sprintf("%s: waiting for the nodes (%s)", c.title, usertext.Span(now.Truncate(time.Second)))}
	case left == 0:
		forms = []string{fmt.Sprintf("%s: finishing (%s)", c.title, usertext.Span(now.Truncate(time.Second)))}
	default:
		full := int(float64(barLen) * float64(s.Done) / float64(s.Total))
		bar := "[" + strings.Repeat("=", full) + strings.Repeat(" ", barLen-full) + "]"
		amount := strings.TrimSuffix(fmt.Sprintf("%s of %s, %s", job.SizeText(s.Done), job.SizeText(s.Total), c.outlook(now, left)), ", ")
		head := c.title + ": " + verb(s.Stage)
		forms = []string{head + " " + bar + " " + amount, head + " " + amount, verb(s.Stage) + " " + amount, amount}
	}
	for _, f := range forms {
		if len(f) <= width { // no character is wider than its bytes
			return f
		}
	}
	return strings.ToValidUTF8(forms[len(forms)-1][:width], "")
}

func verb(s meter.Stage) string {
	return cmp.Or(map[meter.Stage]string{
		meter.Move: "moving", meter.Write: "writing", meter.Fetch: "fetching", meter.Verify: "verifying",
		meter.Copy: "replicating", meter.Store: "storing", meter.Load: "restoring",
	}[s], "working")
}
