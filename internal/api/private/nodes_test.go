package private

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/hostfile"
)

func TestNodes(t *testing.T) {
	for _, c := range []struct {
		named  string
		spares int
		booted int
		used   string
	}{
		{"a:2,b", 0, 3, "[{a 2 false} {b 0 false}]"},
		{"me1:2,a,me2", 0, 2, "[{login 3 false} {a 0 false}]"},
		{"me,a,b", 1, 3, "[{login 0 false} {a 0 false} {b 0 true}]"},
		{"a,b", 5, 3, "[{a 0 false} {b 0 true}]"},
	} {
		named, err := hostfile.ParseList("-H", c.named)
		if err != nil {
			t.Fatal(err)
		}
		SetSparesAside(named, c.spares)
		boot, used := Nodes(named, "login", func(name string) bool { return strings.HasPrefix(name, "me") })
		if len(boot) != c.booted || fmt.Sprint(used) != c.used {
			t.Errorf("%s: boots %v, uses %v", c.named, boot, used)
		}
	}
}
