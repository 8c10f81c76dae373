package images

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Command is the first argument with which a program must call OwnerMain.
const Command = "images"

// Shared does something in a shared directory, through a process of the job's owner.
//
// Expected errors: *apierror.Error.
func (k *Keeper) Shared(ctx context.Context, r nodeapi.SharedRequest) (nodeapi.SharedReply, error) {
	var out nodeapi.SharedReply
	if !filepath.IsAbs(r.Dir) {
		return out, apierror.New(apierror.Malformed, "shared directory %q: not an absolute path", r.Dir)
	}
	if r.Op == nodeapi.SharedBeat {
		unlock, err := k.beating.Lock(ctx, r.Job)
		if err != nil {
			return out, apierror.New(apierror.Impossible, "%s does not answer: %w", r.Dir, err)
		}
		defer unlock()
	}
	r.Images, r.Link = k.Dir(r.Job), k.links(r.Owner)
	p, err := k.owner(ctx, r)
	if err != nil {
		return out, err
	}
	ctx = k.Board.Attach(ctx, meter.Subject{Job: r.Job, Pod: r.Pod, Epoch: r.Epoch})
	answer, err := io.ReadAll(meter.Skim(ctx, io.LimitReader(p, nodeapi.MaxBody))) // the job's owner controls this output
	if err = errors.Join(err, p.Close()); err != nil {
		return out, err
	}
	if err := json.Unmarshal(answer, &out); err != nil {
		return out, fmt.Errorf("%s in %s: answer: %w", r.Op, r.Dir, err)
	}
	if o, ok := p.(*owned); ok && o.cmd.ProcessState != nil {
		out.CPU = o.cmd.ProcessState.UserTime() + o.cmd.ProcessState.SystemTime()
	}
	return out, nil
}

// asOwner starts a process with the rights of the job's owner, which does what r says. Once
// its answer has been read to the end, the error reports how it exited.
func (k *Keeper) asOwner(ctx context.Context, r nodeapi.SharedRequest) (io.ReadCloser, error) {
	order, err := json.Marshal(r)
	if err != nil {
		return nil, fmt.Errorf("%s in %s: %w", r.Op, r.Dir, err)
	}
	exe := k.Exe
	if exe == "" {
		exe = "/proc/self/exe"
	}
	ctx, stop := context.WithCancel(ctx)
	p := &owned{cmd: exec.CommandContext(ctx, exe, Command), stop: stop} //nolint:gosec // ourselves
	p.cmd.Dir, p.cmd.Env, p.cmd.Stderr = "/", []string{"HOME=/"}, &p.said
	p.cmd.WaitDelay = time.Second
	if int(r.Owner.UID) != os.Geteuid() {
		p.cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: r.Owner.UID, Gid: r.Owner.GID, Groups: r.Owner.Groups}}
	}
	var out io.Reader
	p.in, err = p.cmd.StdinPipe()
	if err == nil {
		out, err = p.cmd.StdoutPipe()
	}
	if err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		stop()
		return nil, fmt.Errorf("%s in %s: %w", r.Op, r.Dir, err)
	}
	p.out = out
	if _, err := p.in.Write(order); err != nil { // its exit gives the better error
		return nil, errors.Join(fmt.Errorf("%s in %s: %w", r.Op, r.Dir, err), p.Close())
	}
	return p, nil
}

// owned is a process of a job's owner. It ends when its standard input does, which stays
// open as long as this daemon lives.
type owned struct {
	cmd   *exec.Cmd
	in    io.WriteCloser
	out   io.Reader
	said  lastWords
	stop  func()
	ended bool
	err   error
}

// lastWords keeps as much of a process's standard error as is ever read.
type lastWords struct{ text []byte }

// Write implements io.Writer.
func (w *lastWords) Write(b []byte) (int, error) {
	const enough = 16 << 10
	w.text = append(w.text, b[:min(len(b), enough-len(w.text))]...)
	return len(b), nil
}

// Read implements io.Reader. It ends with io.EOF only if the process did all that it should.
func (p *owned) Read(b []byte) (int, error) {
	if p.ended {
		return 0, errors.Join(p.err, io.EOF)
	}
	n, err := p.out.Read(b)
	if !errors.Is(err, io.EOF) {
		return n, err
	}
	if err := p.wait(); err != nil {
		return n, err
	}
	return n, io.EOF
}

// wait returns the error that the process reported.
func (p *owned) wait() error {
	err := p.cmd.Wait()
	p.ended = true
	var told apierror.Error
	switch {
	case err == nil:
	case json.Unmarshal(p.said.text, &told) == nil:
		p.err = &told
	default:
		p.err = fmt.Errorf("process of the job's owner: %w: %s", err, bytes.TrimSpace(p.said.text))
	}
	return p.err
}

// Close ends the process, if it has not ended.
func (p *owned) Close() error {
	p.stop()
	_ = p.in.Close() // it may be gone
	if !p.ended {
		_ = p.wait() // it was killed
	}
	return nil
}

// open begins to read a file of an image that a node or a shared directory holds.
func (k *Keeper) open(ctx context.Context, from job.NodeID, r nodeapi.CopyRequest, file string) (io.ReadCloser, error) {
	if from.Shared() {
		return k.owner(ctx, nodeapi.SharedRequest{
			Op: nodeapi.SharedRead, Dir: string(from), Owner: r.Owner, Job: r.Job, Epoch: r.Epoch, Pod: r.Pod, File: file,
		})
	}
	if r.Written.Dir == podapi.DirInMemory {
		pod := job.PodID{Job: r.Job, Pod: r.Pod}
		return k.peers.Open(ctx, from, nodeapi.PodPath(pod, fmt.Sprintf("%s/%d/%s", podapi.PathImage, r.Epoch, file)))
	}
	return k.peers.Open(ctx, from, fmt.Sprintf("/v1/images/%d/%d/%d/%s", r.Job, r.Epoch, r.Pod, file))
}

// checkHolder has a holder read its copy of an image again, whole.
func (k *Keeper) checkHolder(ctx context.Context, holder job.NodeID, r nodeapi.CopyRequest) (damaged string, err error) {
	if !holder.Shared() {
		ctx, cancel := context.WithTimeout(ctx, checkMax+job.ReadingMax(r.Written.Size()))
		defer cancel()
		var out nodeapi.CheckReply
		err := k.peers.Call(ctx, holder, "POST", "/v1/node/check", r.Check(), &out)
		return out.Damaged, err
	}
	ctx, cancel := context.WithTimeout(ctx, job.SharedMax(r.Written.Size()))
	defer cancel()
	out, err := k.Shared(ctx, nodeapi.SharedRequest{
		Op: nodeapi.SharedCheck, Dir: string(holder), Owner: r.Owner, Job: r.Job, Epoch: r.Epoch, Pod: r.Pod, Written: r.Written, Digests: r.Digests,
	})
	return out.Damaged, err
}
