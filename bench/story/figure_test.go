package story

import (
	"encoding/xml"
	"regexp"
	"strings"
	"testing"
)

// label is a text of the figure.
type label struct {
	X      float64 `xml:"x,attr"`
	Y      float64 `xml:"y,attr"`
	Size   float64 `xml:"font-size,attr"`
	Anchor string  `xml:"text-anchor,attr"`
	Text   string  `xml:",chardata"`
}

func (l label) ends() (from, to float64) {
	w := textWidth(l.Text, l.Size)
	if l.Anchor == middle {
		return l.X - w/2, l.X + w/2
	}
	return l.X, l.X + w
}

func (l label) meets(m label) bool {
	from, to := l.ends()
	otherFrom, otherTo := m.ends()
	return from < otherTo && otherFrom < to && l.Y-l.Size < m.Y && m.Y-m.Size < l.Y
}

// checkFigure returns the texts of a story's figure, which has to be XML in which all of
// them can be read.
func checkFigure(t *testing.T, s Story) string {
	t.Helper()
	var figure struct {
		Labels []label `xml:"text"`
	}
	svg := s.SVG()
	if err := xml.Unmarshal(svg, &figure); err != nil {
		t.Fatalf("%v\n%s", err, svg)
	}
	if bad := regexp.MustCompile(`.*(%!|NaN|Inf|="-).*`).Find(svg); bad != nil {
		t.Errorf("not a length: %s", bad)
	}
	var all strings.Builder
	for i, l := range figure.Labels {
		all.WriteString(l.Text + "\n")
		if from, to := l.ends(); from < 0 || to > width || l.Y > height {
			t.Errorf("%q is cut off", l.Text)
		}
		for _, m := range figure.Labels[:i] {
			if l.meets(m) {
				t.Errorf("%q meets %q", l.Text, m.Text)
			}
		}
	}
	return all.String()
}

func TestFigure(t *testing.T) {
	for name, c := range map[string]struct {
		unit      float64
		change    func(*Story)
		want, not string
	}{
		"seconds":       {unit: 1, want: "done in 125 s\n3 s lost", not: "differ"},
		"a moment":      {unit: 0.01, want: "0.5 s"},
		"minutes":       {unit: 10, want: "done in 35 min"},
		"days":          {unit: 8640, want: "230 h lost"},
		"equal":         {1, func(*Story) {}, "silent", "both jobs"},
		"different":     {1, func(s *Story) { s.Result = Result{Bytes: 16} }, "differ\nat byte 17", "silent"},
		"markup":        {1, func(s *Story) { s.Title = `<a href="x">&` + "\x00" }, `<a href="x">&`, ""},
		"a long name":   {1, func(s *Story) { s.Title, s.Ranks = strings.Repeat("ü", 200), 128 }, "ü… on 128 nodes", ""},
		"faster":        {1, func(s *Story) { s.Price.Plain, s.Price.Protected = []float64{100}, []float64{99} }, "−1.0 %", "median"},
		"over my limit": {1, func(s *Story) { s.Lampause.Runs[3].End = 300 }, "lifted for the last run of both jobs", "sooner"},
		"early events":  {1, func(s *Story) { s.Requeue.Runs[4].End = 1e5 }, "preemption", "both jobs"},
		"late events": {1, func(s *Story) {
			for i := range s.Events {
				s.Events[i].At = 212
			}
		}, "power failure", "both jobs"},
		"no events": {1, func(s *Story) {
			s.Events, s.Lampause.Runs, s.Requeue.Runs = nil, s.Lampause.Runs[:1], []Run{{Leaving: 30, End: 30}}
		}, "0 s lost", "time limit"},
	} {
		t.Run(name, func(t *testing.T) {
			s := example(c.unit)
			if c.change != nil {
				c.change(&s)
			}
			text := checkFigure(t, s)
			if !strings.Contains(text, c.want) || c.not != "" && strings.Contains(text, c.not) {
				t.Errorf("want %q and no %q in\n%s", c.want, c.not, text)
			}
		})
	}
}

func TestClock(t *testing.T) {
	for seconds, want := range map[float64]string{0: "0 s", 0.84: "0.8 s", 6: "6 s", 9.96: "10 s", 299: "299 s", 330: "5.5 min", 7200: "120 min", 12600: "3.5 h"} {
		if got := Clock(seconds); got != want {
			t.Errorf("%v: %q, want %q", seconds, got, want)
		}
	}
}
