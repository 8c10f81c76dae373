package story

import (
	"fmt"
	"strings"

	"github.com/lampause/lampause/job"
)

// The layout, in pixels. Every text has a place of its own, or is left out where it does
// not fit, so that no data makes two of them overlap.
const (
	width, height = 900, 330
	margin        = 22
	axisLeft      = 150 // the names of the lanes stand before it
	axisRight     = 648
	panelLeft     = 672 // price and result
	panelWidth    = width - panelLeft - 14
	labelsY       = 68 // base line of the names of events
	upperY        = 92 // top of the bars
	lowerY        = 162
	barHeight     = 44
	axisY         = 220
	legendY       = 262
	captionY      = 288
	labelSize     = 12
	smallSize     = 10.5
)

// figure draws one story.
type figure struct {
	canvas
	Story
	length float64 // of the axis, in seconds
}

// SVG draws a story of Tell or Load. The same story gives the same bytes.
func (s Story) SVG() []byte {
	f := &figure{Story: s, length: max(s.Lampause.End(), s.Requeue.End())}
	f.put(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" role="img">`, width, height)
	f.put("<title>%s</title>\n<style>%s</style>", escape(s.Summary()), style)
	f.rect("paper", 0.5, 0.5, width-1, height-1, 10)
	f.text("bold", margin, 34, 17, left, fmt.Sprintf("%s on %s, with and without lampause", shorten(s.Title, 18), count(s.Ranks, "node")))
	f.axis()
	f.lane(s.Lampause, upperY, "lampause")
	f.lane(s.Requeue, lowerY, "plain requeue")
	f.lead()
	f.events()
	f.legend()
	f.price()
	f.result()
	f.caption()
	f.put("</svg>")
	return f.Bytes()
}

// Summary says in a few lines what the figure shows.
func (s Story) Summary() string {
	result := "equal, " + size(s.Result.Bytes)
	if !s.Result.Equal {
		result = fmt.Sprintf("DIFFERENT at byte %d", s.Result.Bytes+1)
	}
	return fmt.Sprintf(`%s on %s, %s
  lampause       done in %s, %s of work lost
  plain requeue  done in %s, %s of work lost
  price          %+.1f %% run time with a checkpoint every %s (%s), %s of memory, %s of disk
  results        %s`,
		s.Title, count(s.Ranks, "node"), count(len(s.Events), "event"),
		Clock(s.Lampause.End()), Clock(s.Lampause.Lost()), Clock(s.Requeue.End()), Clock(s.Requeue.Lost()),
		s.Price.Percent(), Clock(s.Price.Interval), s.Price.basis(), size(s.Price.Memory), size(s.Price.Disk), result)
}

// basis says how many runs the price in time is from.
func (p Price) basis() string {
	if len(p.Plain) == 1 {
		return "from 1 pair of runs"
	}
	return fmt.Sprintf("median of %d pairs of runs", len(p.Plain))
}

// size formats bytes with a space before the unit, as the figure has for times.
func size(n int64) string {
	text := job.SizeText(n)
	number := strings.TrimRight(text, "kMGTB")
	return number + " " + text[len(number):]
}

// x returns the place of a moment.
func (f *figure) x(seconds float64) float64 {
	return axisLeft + seconds/f.length*(axisRight-axisLeft)
}

func (f *figure) axis() {
	f.path("rule", "M%d %d.5H%d", axisLeft, axisY, axisRight)
	f.text("soft", margin, axisY+18, 11, left, "wall-clock time")
	name, unit := unitFor(f.length)
	step := tickStep(f.length / unit)
	for i := 0.0; i*step*unit <= f.length; i++ {
		x := f.x(i * step * unit)
		f.path("rule", "M%.1f %dv5", x, axisY)
		f.text("soft", x, axisY+18, 11, middle, fmt.Sprintf("%.4g %s", i*step, name))
	}
}

// lane draws a job's bar at y, and what came of it in front.
func (f *figure) lane(l Lane, y float64, name string) {
	f.text("bold", margin, y+10, 14, left, name)
	f.text("", margin, y+27, labelSize, left, "done in "+Clock(l.End()))
	f.text("bad bold", margin, y+43, labelSize, left, Clock(l.Lost())+" lost")
	spans := l.spans()
	for i, s := range spans {
		x, w := f.x(s.from), f.x(s.to)-f.x(s.from)
		if s.what == queued {
			f.rect(queued, x, y+barHeight/2-2, w, 4, 0)
			continue
		}
		f.rect(s.what, x, y, w, barHeight, 0)
		if s.what == lost {
			f.inscribe(x, w, y, "lost")
		} else if i == len(spans)-1 && i > 0 && l.Runs[0].Killed && l.lifted() {
			f.inscribe(x, w, y, "all over again, time limit lifted", "limit lifted")
		}
	}
	// Thousands of checkpoints would make one smear, and a large file.
	drawn := 0.0
	for _, at := range l.Checkpoints {
		if x := f.x(at); x-drawn >= 4 {
			f.checkpoint(x, y+barHeight+3)
			drawn = x
		}
	}
}

func (f *figure) checkpoint(x, y float64) { f.path("good", "M%.1f %.1fl3 6h-6z", x, y) }

// inscribe writes the first of the texts that fits into a piece of the bar at y.
func (f *figure) inscribe(x, w, y float64, texts ...string) {
	for _, text := range texts {
		if textWidth(text, labelSize)+4 <= w {
			f.text("on bold", x+w/2, y+barHeight/2+4, labelSize, middle, text)
			return
		}
	}
}

// lead marks how much sooner the upper job was done, where there is room to say so.
func (f *figure) lead() {
	text := Clock(f.length-f.Lampause.End()) + " sooner"
	from, y := f.x(f.Lampause.End())+6, upperY+barHeight/2.0
	if axisRight-from < textWidth(text, 14)+20 {
		return
	}
	f.text("good bold", (from+axisRight)/2, y-2, 14, middle, text)
	f.path("rule", "M%.1f %.1fv8m0 -4H%dm0 -4v8", from, y+4.5, axisRight)
}

// events draws a line through both lanes for each event, which bends to its name.
func (f *figure) events() {
	var at []float64
	for _, e := range f.Events {
		at = append(at, f.x(e.At))
	}
	gap := textWidth(string(PowerOff), labelSize) + 2
	for i, x := range spread(at, gap, axisLeft, axisRight-gap/2) {
		f.text("bold", x, labelsY, labelSize, middle, string(f.Events[i].Kind))
		const top, bent = labelsY + 6, upperY - 3
		f.path("event", "M%.1f %dC%.1f %d %.1f %d %.1f %dV%d", x, top, x, bent-4, at[i], top+4, at[i], bent, lowerY+barHeight+5)
	}
}

func (f *figure) legend() {
	x := float64(margin)
	for _, key := range [][2]string{
		{kept, "work that counts"}, {lost, "work that is lost"}, {still, "save, restart, repair"}, {queued, "in the queue"}, {"", "checkpoint"},
	} {
		switch key[0] {
		case "":
			f.checkpoint(x+7, legendY-7)
		case queued:
			f.rect(queued, x, legendY-6, 11, 4, 0)
		default:
			f.rect(key[0], x, legendY-9.5, 11, 11, 2)
		}
		f.text("soft", x+16, legendY, 11, left, key[1])
		x += textWidth(key[1], 11) + 28
	}
}

func (f *figure) price() {
	const x = panelLeft + 12
	p := f.Price
	f.rect("field", panelLeft, 14, panelWidth, 184, 7)
	f.text("bold", x, 34, 13, left, "The price")
	item := func(y float64, number, what string, notes ...string) {
		f.put(`<text x="%d" y="%g" font-size="17" class="bold">%s <tspan font-size="12" font-weight="400">%s</tspan></text>`, x, y, escape(number), what)
		for i, note := range notes {
			f.text("soft", x, y+14+13*float64(i), smallSize, left, note)
		}
	}
	item(60, strings.Replace(fmt.Sprintf("%+.1f %%", p.Percent()), "-", "−", 1), "run time", "a checkpoint every "+Clock(p.Interval)+";", p.basis())
	item(120, size(p.Memory), "memory", "for copies, on all nodes together")
	item(166, size(p.Disk), "disk", "checkpoints with their replicas")
}

func (f *figure) result() {
	const x = panelLeft + 12
	f.rect("field", panelLeft, 206, panelWidth, 64, 7)
	f.text("mono", x, 223, smallSize, left, "$ cmp "+LampauseFile+" "+RequeueFile)
	class, verdict, note := "good", "silent", "all "+size(f.Result.Bytes)+" are the same"
	if !f.Result.Equal {
		class, verdict, note = "bad", "the results differ", fmt.Sprintf("at byte %d", f.Result.Bytes+1)
	}
	f.text(class+" bold", x, 244, 17, left, verdict)
	f.text("soft", x, 260, smallSize, left, note)
}

// caption says what a reader has to know to trust the figure.
func (f *figure) caption() {
	limit := ""
	switch {
	case f.Requeue.lifted() && f.Lampause.lifted():
		limit = " The time limit was lifted for the last run of both jobs."
	case f.Requeue.lifted():
		limit = " It would never end within the time limit, so its last run has none."
	case f.Lampause.lifted():
		limit = " The time limit was lifted for the last run of lampause."
	}
	for i, line := range []string{
		"All of it was run and measured by lam bench story, which plays the batch system itself, on nodes inside one machine.",
		"The plain job uses no restart files of its own and begins anew each time." + limit,
		fmt.Sprintf("Run time: undisturbed, lampause over TCP against %s over %s. Memory and disk: the most that was seen.", f.Launcher, f.Transport),
	} {
		f.text("soft", margin, captionY+14*float64(i), smallSize, left, line)
	}
}
