package record

import (
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/base/usertext"
)

func TestWarningsAreBounded(t *testing.T) {
	l := NewEvents(1)
	for _, text := range []string{"\n", "no link\x1bto 10.0.0.2\n", "no link to 10.0.0.31"} {
		l.Warn(text)
	}
	for n := range 100 {
		l.Warn(strings.Repeat("x", n+1))
	}
	if all, _ := l.From(t.Context(), 0); len(all) != usertext.MostWarnings || all[0].Text != "no link to 10.0.0.2" || all[1].Text != "x" {
		t.Errorf("%+v", all)
	}
}
