package meter

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/lampause/lampause/test/faketime"
)

func want(t *testing.T, b *Board, all ...Reading) {
	t.Helper()
	if diff := cmp.Diff(all, b.Readings(), cmpopts.IgnoreFields(Reading{}, "ID")); diff != "" {
		t.Error(diff)
	}
}

func TestLifeOfTasks(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var b Board
		of := Subject{Job: 3, Pod: 1, Epoch: 7}
		ctx, load := Begin(b.Attach(t.Context(), of), Load, 100)
		inner, verify := Begin(ctx, Verify, 50)
		From(inner).Add(60)
		From(ctx).Add(10)
		load.Grow(5)
		want(t, &b, Reading{Subject: of, Stage: Load, Done: 10, Total: 105}, Reading{Subject: of, Stage: Verify, Done: 60, Total: 60})
		verify.End(new(io.ErrUnexpectedEOF))
		load.Left(20)
		time.Sleep(2 * linger)
		want(t, &b, Reading{Subject: of, Stage: Load, Done: 10, Total: 30})

		_, again := Begin(ctx, Load, 9)
		load.End(new(io.ErrUnexpectedEOF)) // of the task that was replaced
		if _, err := io.ReadAll(again.Reader(strings.NewReader("four"))); err != nil {
			t.Fatal(err)
		}
		again.End(new(error))
		want(t, &b, Reading{Subject: of, Stage: Load, Done: 4, Total: 4, Ended: true})
		_, rest := Begin(ctx, Load, 2)
		rest.Add(1)
		rest.End(new(error))
		want(t, &b, Reading{Subject: of, Stage: Load, Done: 5, Total: 5, Ended: true})
		time.Sleep(2 * linger)
		want(t, &b)
	})
}

func TestAcrossAPipe(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		var b Board
		of := Subject{Job: 3}
		answer := make(chan []byte)
		go func() {
			text, err := io.ReadAll(Skim(b.Attach(t.Context(), of), r))
			if err != nil {
				t.Error(err)
			}
			answer <- text
		}()
		ctx, stop := Forward(t.Context(), w)
		_, store := Begin(ctx, Store, 100)
		store.Add(30)
		time.Sleep(sendEvery + 1)
		want(t, &b, Reading{Subject: of, Stage: Store, Done: 30, Total: 100})
		store.Add(70)
		store.End(new(error))
		Begin(ctx, Verify, 1) // never ends
		stop()
		if _, err := w.Write([]byte("the answer\n" + mark)); errors.Join(err, w.Close()) != nil {
			t.Fatal(err)
		}
		if got := <-answer; !bytes.Equal(got, []byte("the answer\n"+mark)) {
			t.Errorf("answer %q", got)
		}
		want(t, &b, Reading{Subject: of, Stage: Store, Done: 100, Total: 100, Ended: true})
	})
}

func TestSkimKeepsErrors(t *testing.T) {
	r := io.MultiReader(strings.NewReader(mark+"[]\n"), iotest.ErrReader(io.ErrClosedPipe))
	if _, err := io.ReadAll(Skim(t.Context(), r)); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("got %v", err)
	}
}
