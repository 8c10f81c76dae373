package remote

import (
	"bytes"
	"io"
	"strings"
	"testing"
)

// Launchers call the agent as they call ssh and rsh.
func TestParseArgs(t *testing.T) {
	t.Setenv("SHELL", "/bin/sh")
	for _, c := range []struct {
		args string
		want Request
		err  string
	}{
		{args: "-x lam-j1-p1 orted -mca ess env", want: Request{Host: "lam-j1-p1", Command: "orted -mca ess env"}},
		{args: "-n me@h ls", want: Request{Host: "h", Command: "ls", NoInput: true, user: "me"}},
		{args: "-p 22 -oBatchMode=yes -nq -l me h ls -l", want: Request{Host: "h", Command: "ls -l", NoInput: true, user: "me", port: "22"}},
		{args: "-qo StrictHostKeyChecking=no -- h ls", want: Request{Host: "h", Command: "ls"}},
		{args: "-x", err: "no host"},
		{args: "-TG h", err: "-G"},
		{args: "h -o BatchMode=yes -n -- -x ls", want: Request{Host: "h", Command: "-x ls", NoInput: true}},
		{args: "-- h -n", want: Request{Host: "h", Command: "-n"}},
		{args: "ssh://me@h:23 -f ls", want: Request{Host: "h", Command: "ls", user: "me", port: "23", background: true}},
		{args: "h", want: Request{Host: "h", Command: "exec /bin/sh -l"}},
		{args: "-s h netconf", err: "no subsystem"},
	} {
		got, err := ParseArgs(strings.Fields(c.args))
		if c.err == "" && (err != nil || got != c.want) || c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%s: %+v (%v), want %+v %s", c.args, got, err, c.want, c.err)
		}
	}
}

func TestServesOnOneNode(t *testing.T) {
	job := map[string]string{"SLURMD_NODENAME": "n1", "USER": "me"}
	for args, want := range map[string]bool{
		"n1 ls": true, "me@n1.site": true, "-p22 localhost ls": true, "-s -- 127.0.0.1 sftp": true,
		"n10 ls": false, "git@n1 ls": false, "-oPort=2222 localhost ls": false, "-J gate n1 ls": false, "n1 -N": false, "-V": false, "": false,
	} {
		if Serves(t.Context(), strings.Fields(args), func(key string) string { return job[key] }) != want {
			t.Errorf("ssh %s: want %v", args, want)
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
