package report

import (
	"bytes"
	"image/color"
	"math"
	"regexp"
	"slices"
	"strconv"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"

	"github.com/lampause/lampause/bench"
)

// Colours, as 0xRRGGBB: those of `lam web`.
const (
	ink   = 0x1b2225
	soft  = 0x5a676d
	grid  = 0xe3e8e9
	teal  = 0x2d7f8a
	light = 0x8fc0c6
	amber = 0xdeaa45
	red   = 0xbd3c25
	grey  = 0xc3cbce
)

func rgb(c int) color.Color {
	return color.RGBA{R: uint8(c >> 16), G: uint8(c >> 8), B: uint8(c), A: 0xff}
}

// Sizes in points.
const (
	width      = 600
	legendHigh = 24
	axisHigh   = 40
	barHigh    = 11
	rowGap     = 9
)

// widest is how much room lettering needs in the fallback font of a reader who has none like ours.
const widest = 1.18

// figure is a plot with a line of keys above it.
type figure struct {
	File   string
	plot   *plot.Plot // nil: there is nothing to show
	keys   []key
	height vg.Length
	svg    []byte // once it is drawn
}

type key struct {
	name   string
	colour int
}

func lettering() text.Style {
	return text.Style{Color: rgb(ink), Font: font.Font{Typeface: "Liberation", Variant: "Sans", Size: 10}, Handler: plot.DefaultTextHandler}
}

func newPlot(x, y string) *plot.Plot {
	p := plot.New()
	p.X.Label.Text, p.Y.Label.Text = x, y
	for _, a := range []*plot.Axis{&p.X, &p.Y} {
		a.Label.TextStyle.Font, a.Tick.Label.Font = lettering().Font, lettering().Font
		a.Label.TextStyle.Color, a.Tick.Label.Color = rgb(soft), rgb(ink)
		a.Label.Padding, a.Padding = 4, 4
		a.LineStyle.Width, a.Tick.LineStyle.Width, a.Tick.Length = 0, 0, 0
		a.Tick.Marker = plot.TickerFunc(roundTicks)
	}
	lines := plotter.NewGrid()
	lines.Vertical.Color, lines.Horizontal.Color = rgb(grid), rgb(grid)
	if y == "" {
		lines.Horizontal.Color = nil
	}
	p.Add(lines)
	return p
}

// roundTicks marks the multiples of 1, 2 or 5 times a power of ten.
func roundTicks(low, high float64) []plot.Tick {
	const most = 8
	power := math.Floor(math.Log10((high - low) / most))
	step := math.Pow(10, power)
	for _, times := range []float64{2, 2.5, 2} {
		if (high-low)/step > most {
			step *= times
		}
	}
	var ticks []plot.Tick
	for i := int(math.Ceil(low / step)); float64(i)*step <= high; i++ {
		v := float64(i) * step
		ticks = append(ticks, plot.Tick{Value: v, Label: strconv.FormatFloat(v, 'f', max(0, -int(math.Floor(math.Log10(step)+1e-9))), 64)})
	}
	return ticks
}

// draw makes the SVG.
func (f *figure) draw() error {
	svg := vgsvg.New(width, f.height+legendHigh)
	all := draw.New(svg)
	fill(all, all.Rectangle, 0xffffff) // Markdown is read on dark pages, too
	at := vg.Point{X: 8, Y: f.height + 9}
	for _, k := range f.keys {
		fill(all, vg.Rectangle{Min: at, Max: at.Add(vg.Point{X: 9, Y: 9})}, k.colour)
		all.FillText(lettering(), at.Add(vg.Point{X: 13, Y: -1}), k.name)
		at.X += 24 + widest*lettering().Width(k.name)
	}
	f.plot.Draw(draw.Crop(all, 8, -14, 4, -legendHigh))
	var out bytes.Buffer
	if _, err := svg.WriteTo(&out); err != nil {
		return err
	}
	// The fonts are not in the file. Those that most readers have are of the same widths.
	f.svg = regexp.MustCompile(`font-family:[^;"]*`).ReplaceAll(out.Bytes(), []byte("font-family:Liberation Sans,Arial,Helvetica,sans-serif"))
	return nil
}

func fill(c draw.Canvas, r vg.Rectangle, colour int) {
	c.SetColor(rgb(colour))
	c.Fill(r.Path())
}

// series is one quantity of every row of a figure.
type series struct {
	key
	samples []bench.Sample
}

// bars is a plot.Plotter of horizontal bars, the first row on top. A bar is as long as the
// median of its sample. Side by side, bars show each measurement as a dot.
type bars struct {
	series  []series
	stacked bool
}

// barFigure has a row for each name. Series of which nothing was measured are left out.
func barFigure(file, axis string, names []string, b bars) *figure {
	f := &figure{File: file}
	b.series = slices.DeleteFunc(b.series, func(s series) bool {
		return !slices.ContainsFunc(s.samples, func(s bench.Sample) bool { return s.N > 0 })
	})
	if len(b.series) == 0 {
		return f
	}
	for _, s := range b.series {
		f.keys = append(f.keys, s.key)
	}
	var rows plot.ConstantTicks
	for i, name := range names {
		rows = append(rows, plot.Tick{Value: -float64(i), Label: name})
	}
	f.plot, f.height = newPlot(axis, ""), axisHigh+vg.Length(len(names))*(b.high()+rowGap)
	f.plot.Add(b)
	f.plot.Y.Tick.Marker, f.plot.Y.Padding = rows, 14
	return f
}

// high is the height of all bars of a row.
func (b bars) high() vg.Length {
	if b.stacked {
		return barHigh * 1.5
	}
	return barHigh * vg.Length(len(b.series))
}

// DataRange implements plot.DataRanger.
func (b bars) DataRange() (left, right, bottom, top float64) {
	rows := len(b.series[0].samples)
	for row := range rows {
		sum := 0.0
		for _, s := range b.series {
			if sum += s.samples[row].Median; b.stacked {
				right = max(right, sum)
			} else {
				left, right = min(left, s.samples[row].Min), max(right, s.samples[row].Max)
			}
		}
	}
	return left * 1.03, right * 1.03, 0.5 - float64(rows), 0.5
}

// Plot implements plot.Plotter.
func (b bars) Plot(c draw.Canvas, p *plot.Plot) {
	x, y := p.Transforms(&c)
	for row := range b.series[0].samples {
		top, from := y(-float64(row))+b.high()/2, 0.0
		for _, s := range b.series {
			sample, bottom := s.samples[row], top-barHigh+1
			if b.stacked {
				bottom = top - b.high()
			}
			fill(c, vg.Rectangle{Min: vg.Point{X: x(from), Y: bottom}, Max: vg.Point{X: x(from + sample.Median), Y: top}}, s.colour)
			if b.stacked {
				from += sample.Median
				continue
			}
			for _, v := range sample.Values {
				c.DrawGlyph(dot(ink, 1.4), vg.Point{X: x(v), Y: (top + bottom) / 2})
			}
			top -= barHigh
		}
	}
	c.StrokeLine2(draw.LineStyle{Color: rgb(soft), Width: 0.7}, x(0), c.Min.Y, x(0), c.Max.Y)
}

func dot(colour int, radius vg.Length) draw.GlyphStyle {
	return draw.GlyphStyle{Color: rgb(colour), Radius: radius, Shape: draw.CircleGlyph{}}
}

// cloud is measurements of one kind, and the line through them if there is one.
type cloud struct {
	key
	points plotter.XYs
	line   *bench.Line
}

func cloudFigure(file, x, y string, clouds []cloud) *figure {
	f := &figure{File: file, height: 250}
	if len(clouds) == 0 {
		return f
	}
	f.plot = newPlot(x, y)
	for _, c := range clouds {
		f.keys = append(f.keys, c.key)
		f.plot.Add(&plotter.Scatter{XYs: c.points, GlyphStyle: dot(c.colour, 2.6)})
		if l := c.line; l != nil {
			_, right, _, _ := plotter.XYRange(c.points)
			ends := plotter.XYs{{X: 0, Y: l.Intercept}, {X: right, Y: l.Intercept + l.Slope*right}}
			f.plot.Add(&plotter.Line{XYs: ends, LineStyle: draw.LineStyle{Color: rgb(c.colour), Width: 1.2}})
		}
	}
	f.plot.X.Min, f.plot.Y.Min, f.plot.Y.Max = 0, min(0, f.plot.Y.Min), max(0, f.plot.Y.Max)
	return f
}
