package story

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"math"
	"strings"
	"unicode/utf8"
)

// style has the colours of the page of lam web. The figure has a background of its own,
// as the page around it may be light where the browser is dark.
const style = `text{font-family:system-ui,-apple-system,"Segoe UI",Helvetica,Arial,sans-serif;fill:#1b2225}
.bold{font-weight:600}.mono{font-family:ui-monospace,Menlo,Consolas,"DejaVu Sans Mono",monospace}
.paper{fill:#fbfcfc;stroke:#d9dfe1}.field{fill:#eef2f2}.soft{fill:#5a676d}.good{fill:#2d7f8a}.bad{fill:#bd3c25}
.kept{fill:#2d7f8a}.lost{fill:#d2432a}.still{fill:#deaa45}.queued{fill:#c3cbce}.on{fill:#fff}
.rule{fill:none;stroke:#c3cbce}.event{fill:none;stroke:#1b2225;stroke-width:1.2}
@media (prefers-color-scheme:dark){text{fill:#e2e8ea}
.paper{fill:#13181a;stroke:#2b3438}.field{fill:#1e2528}.soft{fill:#95a3a9}.good{fill:#66b6c1}.bad{fill:#f0806a}
.kept{fill:#3f7e87}.lost{fill:#c94a33}.queued{fill:#465257}.rule{stroke:#465257}.event{stroke:#e2e8ea}}`

// Anchors of text.
const (
	left   = "start"
	middle = "middle"
)

// canvas collects the elements of an SVG. Lengths are pixels.
type canvas struct{ bytes.Buffer }

func (c *canvas) put(format string, args ...any) { _, _ = fmt.Fprintf(c, format+"\n", args...) }

func (c *canvas) rect(class string, x, y, w, h, round float64) {
	c.put(`<rect class="%s" x="%.1f" y="%.1f" width="%.1f" height="%.1f" rx="%g"/>`, class, x, y, w, h, round)
}

func (c *canvas) path(class, format string, args ...any) {
	c.put(`<path class="%s" d="%s"/>`, class, fmt.Sprintf(format, args...))
}

func (c *canvas) text(class string, x, y, size float64, anchor, text string) {
	c.put(`<text class="%s" x="%.1f" y="%.1f" font-size="%g" text-anchor="%s">%s</text>`, class, x, y, size, anchor, escape(text))
}

func escape(text string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(text)) // a Builder does not fail
	return b.String()
}

// textWidth is what ordinary text takes in a wide font; the reader's is not known.
func textWidth(text string, size float64) float64 {
	return float64(utf8.RuneCountInString(text)) * size * 0.56
}

// shorten cuts text to n characters.
func shorten(text string, n int) string {
	if r := []rune(text); len(r) > n {
		return string(r[:n-1]) + "…"
	}
	return text
}

// spread returns places near the rising ones of want that are gap apart, from low to high.
func spread(want []float64, gap, low, high float64) []float64 {
	forth, back := make([]float64, len(want)), make([]float64, len(want))
	last := len(want) - 1
	for i := range want {
		forth[i], back[last-i] = want[i], want[last-i]
		if i > 0 {
			forth[i] = max(forth[i], forth[i-1]+gap)
			back[last-i] = min(back[last-i], back[last-i+1]-gap)
		}
	}
	// Pushed to the right and pushed to the left both keep the gap, and so does their mean.
	for i := range forth {
		forth[i] = min(max((forth[i]+back[i])/2, low+float64(i)*gap), high-float64(last-i)*gap)
	}
	return forth
}

// unitFor returns the unit in which people would say so many seconds, and its seconds.
func unitFor(seconds float64) (name string, size float64) {
	switch {
	case seconds >= 3*3600:
		return "h", 3600
	case seconds >= 5*60:
		return "min", 60
	}
	return "s", 1
}

// Clock formats seconds for people: "0.8 s", "74 s", "12 min", "3.5 h".
func Clock(seconds float64) string {
	name, size := unitFor(seconds)
	if v := seconds / size; v >= 9.95 {
		return fmt.Sprintf("%.0f %s", v, name)
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", seconds/size), ".0") + " " + name
}

// tickStep returns the round distance that divides an axis of that length in 8 at most.
func tickStep(length float64) float64 {
	decade := math.Pow(10, math.Floor(math.Log10(length/8)))
	for _, m := range []float64{1, 2, 5} {
		if length/(m*decade) <= 8 {
			return m * decade
		}
	}
	return 10 * decade
}

// count formats a number of things: "1 node", "2 nodes".
func count(n int, thing string) string {
	if n != 1 {
		thing += "s"
	}
	return fmt.Sprintf("%d %s", n, thing)
}
