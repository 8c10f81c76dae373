package bench

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Outcome is how a run ended.
type Outcome struct {
	Stdout  string
	Stderr  string
	Code    int
	Elapsed time.Duration // from the start of the launcher to its end
}

// Seconds returns what the program itself measured.
func (o Outcome) Seconds() (float64, bool) {
	for line := range strings.Lines(o.Stdout) {
		if v, ok := seconds(line); ok {
			return v, true
		}
	}
	return 0, false
}

// seconds reads the line in which a program reports its time: "# time 1.5 s" of ours,
// "Time in seconds = 1.5" of NASA's.
func seconds(line string) (float64, bool) {
	text := strings.Join(strings.Fields(line), " ")
	number, ok := strings.CutPrefix(text, "Time in seconds = ")
	if rest, ours := strings.CutPrefix(text, "# time "); ours {
		number, ok = strings.CutSuffix(rest, " s")
	}
	v, err := strconv.ParseFloat(number, 64)
	return v, ok && err == nil
}

// Verified reports whether a NAS program, ours or NASA's, found its result to be the
// published one. NASA's end with 0 either way.
func (o Outcome) Verified() bool {
	for line := range strings.Lines(o.Stdout) {
		text := strings.Join(strings.Fields(line), " ")
		if text == "Verification = SUCCESSFUL" || strings.HasSuffix(text, " VERIFICATION SUCCESSFUL") {
			return true
		}
	}
	return false
}

// Good turns the failure of a program into an error: Good(r.Wait()).
func Good(o Outcome, err error) (Outcome, error) {
	if err == nil && (o.Code != 0 || strings.Contains(o.Stdout, "VERIFICATION FAILED")) {
		err = fmt.Errorf("exit code %d: %s%s", o.Code, o.Stdout, o.Stderr)
	}
	return o, err
}

// Outran reports whether a run was so much shorter than expected that a disturbance which came too late
// deserves another try. Other work may have slowed down the run that was timed.
func (o Outcome) Outran(expected time.Duration) bool { return o.Elapsed < expected*3/4 }
