package job

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// SizeText writes a number of bytes for people: 1.5 GB is 1.5e9 bytes.
func SizeText(n int64) string {
	units := []string{"B", "kB", "MB", "GB", "TB"}
	v, i := float64(n), 0
	for v >= 1000 && i < len(units)-1 {
		v /= 1000
		i++
	}
	if i == 0 {
		return fmt.Sprintf("%dB", n)
	}
	return fmt.Sprintf("%.1f%s", v, units[i])
}

// ParseSize reads a positive number of bytes with an optional unit. kB, MB, GB and TB are powers of 1000, as
// in SizeText; K, M, G, T and KiB to TiB are powers of 1024.
func ParseSize(text string) (int64, error) {
	units := map[string]float64{"": 1, "B": 1}
	for i, prefix := range []string{"K", "M", "G", "T"} {
		binary := math.Pow(1024, float64(i+1))
		units[prefix], units[prefix+"IB"], units[prefix+"B"] = binary, binary, math.Pow(1000, float64(i+1))
	}
	unit := strings.TrimLeft(text, "0123456789.")
	n, err := strconv.ParseFloat(strings.TrimSuffix(text, unit), 64)
	if n *= units[strings.ToUpper(unit)]; err != nil || n < 1 || n >= math.MaxInt64 {
		return 0, fmt.Errorf("%q is not a positive size such as 500MB or 2GiB", text)
	}
	return int64(n), nil
}
