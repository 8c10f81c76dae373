// Package browsertest looks at a page as its users do: in Chromium, which tests start and
// end. With LAM_TEST_SHOTS=DIR they save screenshots there.
package browsertest

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
)

// Size of the window.
const (
	Width  = 1000
	height = 900
)

// patience is how long a page may take to show what happened.
const patience = 30 * time.Second

// Tab is a browser tab. It is not safe for concurrent use.
type Tab struct {
	t   *testing.T
	ctx context.Context
}

// Open opens an address, or skips the test where there is no Chromium. The test fails when
// the page has an unhandled error, or tries what its own policy forbids.
func Open(t *testing.T, address string) *Tab {
	t.Helper()
	exe, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("no chromium (apt-get install chromium)")
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(exe), chromedp.StartTimeout(0)) // ctx limits it
	// A killed browser leaves its socket there. The path of t.TempDir is too long for one.
	tmp, err := os.MkdirTemp("", "lam-browser")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // its helper processes may still be writing
		for end := time.Now().Add(patience); os.RemoveAll(tmp) != nil && time.Now().Before(end); {
			time.Sleep(50 * time.Millisecond)
		}
	})
	options = append(options, chromedp.Env("TMPDIR="+tmp), chromedp.UserDataDir(filepath.Join(tmp, "profile")))
	if os.Getuid() == 0 {
		options = append(options, chromedp.NoSandbox)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	ctx, end := chromedp.NewExecAllocator(ctx, options...)
	t.Cleanup(end)
	ctx, end = chromedp.NewContext(ctx)
	t.Cleanup(end)
	b := &Tab{t: t, ctx: ctx}
	b.Do(chromedp.EmulateViewport(Width, height))
	if err := chromedp.Listen(ctx, b.complain); err != nil {
		t.Fatal(err)
	}
	b.Do(chromedp.Navigate(address))
	return b
}

// complain fails the test for what the page must not do.
func (b *Tab) complain(ev any) {
	switch ev := ev.(type) {
	case *runtime.EventExceptionThrown:
		b.t.Errorf("in the page: %v", ev.ExceptionDetails)
	case *log.EventEntryAdded:
		if strings.Contains(ev.Entry.Text, "Content Security Policy") {
			b.t.Errorf("in the page: %s", ev.Entry.Text)
		}
	}
}

// Do carries out what a user does.
func (b *Tab) Do(actions ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	if err := chromedp.Do(b.ctx, actions...); err != nil {
		b.t.Fatal(err)
	}
}

// Eval returns the value of an expression in the page, or the result of its promise.
func Eval[T any](b *Tab, expression string) T {
	b.t.Helper()
	v, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
	if err != nil {
		b.t.Fatal(err)
	}
	return v
}

// Await waits until the element that selector finds shows all parts of a text.
func (b *Tab) Await(selector string, parts ...string) {
	b.t.Helper()
	quoted, err := json.Marshal(selector)
	if err != nil {
		b.t.Fatal(err)
	}
	for end := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		text := Eval[string](b, `(e => !e?.checkVisibility() ? "" : e.innerText ?? e.textContent)(document.querySelector(`+string(quoted)+`))`)
		missing := ""
		for _, p := range parts {
			if !strings.Contains(text, p) {
				missing = p
			}
		}
		if missing == "" {
			return
		}
		if time.Now().After(end) {
			b.Picture("failed", Width, "light")
			b.t.Fatalf("%s never had %q; it has:\n%s", selector, missing, text)
		}
	}
}

// Picture saves a screenshot of the whole page, if screenshots are wanted. scheme is "light" or "dark".
func (b *Tab) Picture(name string, width int64, scheme string) {
	b.t.Helper()
	dir := os.Getenv("LAM_TEST_SHOTS")
	if dir == "" {
		return
	}
	media := func(ctx context.Context, at *chromedp.Target) (chromedp.Void, error) {
		_, err := cdp.Call(ctx, at, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
		})
		return chromedp.Void{}, err
	}
	drawn := chromedp.Evaluate[chromedp.Void](`new Promise(done => requestAnimationFrame(() => requestAnimationFrame(() => done())))`, chromedp.EvalAwaitPromise)
	b.Do(chromedp.EmulateViewport(width, height), media, drawn)
	png, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100))
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, name+".png"), png, 0o600)
	}
	if err != nil {
		b.t.Fatal(err)
	}
	b.Do(chromedp.EmulateViewport(Width, height))
}
