package remote

import (
	"bytes"
	"io"
	"strings"
	"testing"
)

// Launchers call the agent as they call ssh and rsh.
func TestParseArgs(t *testing.T) {
	for _, c := range []struct {
		args string
		want Request
		err  string
	}{
		{args: "-x lam-j1-p1 orted -mca ess env", want: Request{Host: "lam-j1-p1", Command: "orted -mca ess env"}},
		{args: "-n me@h ls", want: Request{Host: "h", Command: "ls", NoInput: true}},
		{args: "-p 22 -oBatchMode=yes -nq -l me h ls -l", want: Request{Host: "h", Command: "ls -l", NoInput: true}},
		{args: "-qo StrictHostKeyChecking=no -- h ls", want: Request{Host: "h", Command: "ls"}},
		{args: "-x", err: "no host"},
		{args: "-TG h", err: "-G"},
		{args: "h", err: "no command for h"},
	} {
		got, err := ParseArgs(strings.Fields(c.args))
		if c.err == "" && (err != nil || got != c.want) || c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%s: %+v (%v), want %+v %s", c.args, got, err, c.want, c.err)
		}
	}
}

// Whatever arrives is a frame or an error, and frames come back as they were written.
func FuzzFrames(f *testing.F) {
	var b bytes.Buffer
	w := &frameWriter{to: &b}
	for _, text := range []string{"", "ls -l", strings.Repeat("x", 300)} {
		if err := w.write(frameRun, []byte(text)); err != nil {
			f.Fatal(err)
		}
	}
	f.Add(b.Bytes())
	f.Add([]byte{'r', 0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, in []byte) {
		from := bytes.NewReader(in)
		var again bytes.Buffer
		for {
			k, payload, err := readFrame(from)
			if err != nil {
				break
			}
			if err := (&frameWriter{to: &again}).write(k, payload); err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.HasPrefix(in, again.Bytes()) {
			t.Errorf("%q became %q", in, again.Bytes())
		}
	})
}

// A write of any size arrives whole.
func TestLargeWrite(t *testing.T) {
	r, w := io.Pipe()
	sent := bytes.Repeat([]byte("0123456789"), maxFrame/4)
	go func() {
		_, err := (&frameWriter{to: w}).as(frameOut).Write(sent)
		_ = w.CloseWithError(err) // nil: the end
	}()
	var got []byte
	for {
		k, b, err := readFrame(r)
		if err == io.EOF {
			break
		}
		if err != nil || k != frameOut {
			t.Fatalf("%c: %v", k, err)
		}
		got = append(got, b...)
	}
	if !bytes.Equal(got, sent) {
		t.Errorf("%d bytes arrived of %d", len(got), len(sent))
	}
}
