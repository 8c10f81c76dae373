package bench

import (
	"math"
	"slices"

	"gonum.org/v1/gonum/stat"
	"gonum.org/v1/gonum/stat/distuv"
)

// Sample sums up repeated measurements of one thing. All figures are in the
// unit of the values.
type Sample struct {
	N      int       `json:"n"`
	Median float64   `json:"median"`
	Min    float64   `json:"min"`
	Max    float64   `json:"max"`
	P90    float64   `json:"p90"`
	Values []float64 `json:"values"` // in the order in which they were taken
}

// Summarize makes a Sample of values, which it keeps. No values make the zero
// Sample.
func Summarize(values []float64) Sample {
	if len(values) == 0 {
		return Sample{}
	}
	sorted := slices.Sorted(slices.Values(values))
	return Sample{
		N: len(values), Median: quantile(sorted, 0.5), Min: sorted[0], Max: sorted[len(sorted)-1],
		P90: quantile(sorted, 0.9), Values: values,
	}
}

// quantile interpolates between the neighbours of position q in sorted, which
// is not empty.
func quantile(sorted []float64, q float64) float64 {
	at := q * float64(len(sorted)-1)
	low := int(math.Floor(at))
	high := min(low+1, len(sorted)-1)
	return sorted[low] + (at-float64(low))*(sorted[high]-sorted[low])
}

// Ratios divides pairwise: a[i] / b[i].
func Ratios(a, b []float64) []float64 {
	out := make([]float64, 0, min(len(a), len(b)))
	for i := range min(len(a), len(b)) {
		if b[i] != 0 {
			out = append(out, a[i]/b[i])
		}
	}
	return out
}

// Add appends a measurement.
func (s *Sample) Add(v float64) { *s = Summarize(append(s.Values, v)) }

// Line is y = Intercept + Slope x. R2 is the share of the variance of y that it explains.
type Line struct {
	Slope     float64 `json:"slope"`
	Intercept float64 `json:"intercept"`
	R2        float64 `json:"r2"`
}

// Fit returns the line of least squares through points. Where all xs are the same it is level.
func Fit(xs, ys []float64) Line {
	if len(xs) == 0 {
		return Line{}
	}
	if slices.Min(xs) == slices.Max(xs) || slices.Min(ys) == slices.Max(ys) {
		return Line{Intercept: stat.Mean(ys, nil)}
	}
	intercept, slope := stat.LinearRegression(xs, ys, nil, false)
	return Line{Slope: slope, Intercept: intercept, R2: stat.RSquared(xs, ys, nil, intercept, slope)}
}

// Margin is half the width of the 95 % confidence interval of the mean, by Student's t;
// infinite for fewer than two values.
func (s Sample) Margin() float64 {
	if s.N < 2 {
		return math.Inf(1)
	}
	t := distuv.StudentsT{Sigma: 1, Nu: float64(s.N - 1)}
	return t.Quantile(0.975) * stat.StdErr(stat.StdDev(s.Values, nil), float64(s.N))
}

// Mean is the mean of the values, which must not be empty.
func (s Sample) Mean() float64 { return stat.Mean(s.Values, nil) }

// Chance is how likely noise alone sets the means of two samples as far apart as they are:
// the two-sided p-value of Welch's t-test. It is 1 where one has fewer than two values.
func Chance(a, b Sample) float64 {
	if a.N < 2 || b.N < 2 || a.Mean() == b.Mean() {
		return 1
	}
	va, vb := stat.Variance(a.Values, nil)/float64(a.N), stat.Variance(b.Values, nil)/float64(b.N)
	if va+vb == 0 {
		return 0
	}
	t := distuv.StudentsT{Sigma: 1, Nu: (va + vb) * (va + vb) / (va*va/float64(a.N-1) + vb*vb/float64(b.N-1))}
	return 2 * t.Survival(math.Abs(a.Mean()-b.Mean())/math.Sqrt(va+vb))
}
