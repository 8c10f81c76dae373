package mpirun

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/test/controltest"
)

func TestClientAfterAKilledOne(t *testing.T) {
	var b strings.Builder
	for i := 0; b.Len() < ringBytes*3/2; i++ {
		fmt.Fprintln(&b, "line", i)
	}
	long := b.String()
	for name, c := range map[string]struct {
		before, after, want string
		restart             int // offset of the checkpoint; 0: no restart
		fails               bool
	}{
		"goes on":                   {before: "a\nb\nc", after: "a\nb\nc\na\n", want: "c\na\n"},
		"reordered":                 {before: "a\nb\n", after: "a\nc\nb\n", want: "c\n"},
		"other length":              {before: "a\n9 s\nb\n", after: "a\n10 s\nb\nc\n", want: "10 s\nc\n", fails: true},
		"restarted":                 {before: "a\nb\nc\n", restart: 2, after: "a\nc\nd\nb\n", want: "d\n"},
		"full ring":                 {before: long + "a\n", restart: len(long), after: long + "b\na\n", want: "b\n"},
		"restarted before the ring": {before: "a\n" + long, restart: 2, after: "a\n" + long, fails: true},
		"reordered before the ring": {before: long, after: "a\n" + long, fails: true},
	} {
		dirs := paths.Dirs{Runtime: controltest.Runtime(t)}
		client := func(text string) *reader {
			r, pos := &reader{}, openPositions(dirs, 7)
			defer pos.close(false)
			s := &session{p: Process{Stdout: &r.out, Stderr: &r.err}, resume: true, merged: true}
			var err error
			if r.replay, _, err = s.output(pos); err != nil {
				t.Fatal(err)
			}
			r.send(t, rand.New(rand.NewPCG(1, 0)), 1, text, 0, len(text))
			return r
		}
		if client(c.before); c.restart > 0 {
			Restarted(dirs, 7, control.Cursor{{FD: 1}: int64(c.restart)}, nil)
		}
		r := client(c.after)
		err := errors.Join(r.replay.release(true), r.replay.finish(), r.replay.verdict())
		if (err != nil) != c.fails || c.want != "" && r.out.String() != c.want {
			t.Errorf("%s: %.100q, %v", name, r.out.String(), err)
		}
	}
}
