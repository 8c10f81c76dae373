package node

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// archive keeps the output of ended pods of this node, so that a client that
// comes late, or comes back, still gets all of it. One file per pod: the
// frames of podapi.Output as JSON lines.
type archive struct {
	dir string
}

// archiveFormat is the version of those files.
const archiveFormat statefile.Format = 1

// maxArchived bounds how many ended pods a node keeps the output of.
const maxArchived = 64

func (a *archive) path(id job.PodID) string { return filepath.Join(a.dir, id.String()+".jsonl") }

// save ends the ranks of a pod and stores what they wrote. The pod's streams
// end when its ranks have ended and everything was read.
func (a *archive) save(ctx context.Context, p *localPod) error {
	if _, err := os.Stat(a.path(p.id)); err == nil {
		return nil // its end was put off after that
	}
	var st podapi.Status // its header is the one that the supervisor takes
	if err := p.call(ctx, http.MethodGet, podapi.PathStatus, nil, &st); err != nil {
		return fmt.Errorf("archive output: %w", err)
	}
	kill := podapi.Signal{Header: st.Header, Signal: int(syscall.SIGKILL)}
	if err := p.call(ctx, http.MethodPost, podapi.PathSignal, kill, nil); err != nil {
		return fmt.Errorf("archive output: end ranks: %w", err)
	}
	if err := os.MkdirAll(a.dir, 0o700); err != nil {
		return fmt.Errorf("archive output: %w", err)
	}
	if err := statefile.WriteWhole(a.path(p.id), ".out-*", func(f *os.File) error { return p.copyOutput(ctx, f) }); err != nil {
		return fmt.Errorf("archive output: %w", err)
	}
	return a.trim()
}

// errCut says that a stream ended before every rank's output did.
var errCut = errors.New("output cut short")

// copyOutput writes all output of the pod to w, to its end.
//
// Expected errors: errCut when the pod was ended meanwhile.
func (p *localPod) copyOutput(ctx context.Context, w io.Writer) error {
	answer, err := apierror.Do(ctx, p.client, http.MethodGet, "http://pod"+podapi.PathOutput+"?ack=1", nil) // and none follows: a client may be behind
	if err != nil {
		return err
	}
	defer answer.Close()
	buf := bufio.NewWriter(w)
	ended := map[control.Stream]bool{}
	dec, enc := control.NewLineDecoder(answer), json.NewEncoder(buf)
	for {
		var o job.Output
		if err := dec.Decode(&o); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		if err := enc.Encode(o); err != nil {
			return err
		}
		ended[control.Stream{Rank: o.Rank, FD: o.FD}] = o.EOF // a rollback opens it again
	}
	for _, r := range p.spec.Placement.Ranks {
		if !ended[control.Stream{Rank: r, FD: 1}] || !ended[control.Stream{Rank: r, FD: 2}] {
			return errCut
		}
	}
	return buf.Flush()
}

// trim deletes the oldest files beyond maxArchived.
func (a *archive) trim() error {
	entries, err := os.ReadDir(a.dir)
	if err != nil {
		return fmt.Errorf("archive output: %w", err)
	}
	type aged struct {
		name string
		at   time.Time
	}
	var all []aged
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			all = append(all, aged{e.Name(), info.ModTime()})
		}
	}
	slices.SortFunc(all, func(x, y aged) int { return y.at.Compare(x.at) })
	var errs []error
	for _, f := range all[min(len(all), maxArchived):] {
		errs = append(errs, archiveFormat.Remove(filepath.Join(a.dir, f.name)))
	}
	return errors.Join(errs...)
}

// forget deletes what a pod wrote in an earlier life of its job, which keeps
// its number when it is restarted.
func (a *archive) forget(id job.PodID) error {
	if err := archiveFormat.Remove(a.path(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("archived output: %w", err)
	}
	return nil
}

// serve answers GET output for a pod that has ended; false when there is none.
func (a *archive) serve(w http.ResponseWriter, r *http.Request, id job.PodID) bool {
	if err := archiveFormat.CheckFile(a.path(id)); err != nil {
		apierror.Write(w, err)
		return true
	}
	f, err := os.Open(a.path(id))
	if errors.Is(err, fs.ErrNotExist) {
		return false
	}
	if err != nil {
		apierror.Write(w, err)
		return true
	}
	defer func() { _ = f.Close() }()
	if r.URL.Query().Get("committed") == "1" { // the log tells how much of it is, and the reader's is behind
		apierror.Write(w, apierror.New(apierror.Unavailable, "pod %v has ended", id))
		return true
	}
	cur, err := control.ParseCursor(r.URL.Query().Get("at"))
	if err != nil {
		apierror.Write(w, apierror.New(apierror.Malformed, "%w", err))
		return true
	}
	had, _ := strconv.ParseUint(r.URL.Query().Get("gen"), 10, 64) // 0 gets everything
	var back []job.Output
	if tail, _ := strconv.ParseInt(r.URL.Query().Get("tail"), 10, 64); tail > 0 {
		if cur, back, err = newest(f, tail, cur, job.Incarnation(had)); err != nil {
			apierror.Write(w, err)
			return true
		}
		had = math.MaxUint64
	}
	enc, flush := nodeapi.JSONLines(w)
	defer flush()
	for _, o := range back {
		if enc.Encode(o) != nil {
			return true
		}
	}
	dec := control.NewLineDecoder(f)
	for {
		var o job.Output
		if dec.Decode(&o) != nil { // its end
			return true
		}
		if o.Gen > job.Incarnation(had) {
			cur = nil // the reader has bytes that a recovery took back
		}
		if !afterCursor(&o, cur) {
			continue
		}
		if enc.Encode(o) != nil {
			return true
		}
	}
}

// newest returns where the newest bytes of each stream of an archive begin, or the reader's
// position (cur) if that is later, and rewinds the file. Output that a reader has from an
// incarnation before the archive's may have been taken back, from an offset that is no
// longer known, so the frames in back retract all of it.
func newest(f *os.File, bytes int64, cur control.Cursor, had job.Incarnation) (at control.Cursor, back []job.Output, err error) {
	at = control.Cursor{}
	for dec := control.NewLineDecoder(f); ; {
		var o job.Output
		if dec.Decode(&o) != nil { // its end
			break
		}
		s := control.Stream{Rank: o.Rank, FD: o.FD}
		if o.Gen > had && cur[s] > 0 {
			back = append(back, job.Output{Rank: o.Rank, FD: o.FD, Gen: o.Gen})
			delete(cur, s)
		}
		at[s] = max(cur[s], o.Offset+int64(len(o.Data))-bytes, 0)
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, nil, fmt.Errorf("archived output: %w", err)
	}
	return at, back, nil
}

// afterCursor cuts from o what the reader has; false when that is all of it.
func afterCursor(o *job.Output, cur control.Cursor) bool {
	at := cur[control.Stream{Rank: o.Rank, FD: o.FD}]
	if skip := at - o.Offset; skip > 0 {
		n := min(skip, int64(len(o.Data)))
		o.Offset += n
		o.Data = o.Data[n:]
	}
	return len(o.Data) > 0 || o.EOF
}
