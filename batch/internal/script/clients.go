package script

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
)

// A scheduler's clients prove who they are by a setuid helper or by the address of their host, and the script's
// namespaces have neither. So the lam around the script runs them. The two meet in files, which any pod reaches, and
// which outlast a run:
//
//	calls/ID        the command, as a URL query
//	pending/ID      an empty directory, while the command waits or runs
//	calls/ID.reply  its output and status
const (
	callsName   = "calls"
	pendingName = "pending"
	replySuffix = ".reply"

	serveEvery = 200 * time.Millisecond
	replyEvery = 50 * time.Millisecond
	// callsKept is how long the files of a call stay, as a checkpoint may have one of them open.
	callsKept = time.Hour
)

// callClient has the command argv run outside of the script, with the variables env.
//
// Expected errors: *apierror.Exit with its status.
func callClient(ctx context.Context, scheduler system.Scheduler, dir string, argv []string, env variables) error {
	wd, _ := os.Getwd() // the server has another
	call := url.Values{"argv": argv, "env": env.list(), "dir": {wd}}
	if err := addScript(call, scheduler); err != nil {
		return err
	}
	id := rand.Text()
	path, pending := filepath.Join(dir, callsName, id), filepath.Join(dir, pendingName, id)
	for {
		_, absent := os.Lstat(pending) // first, as the server writes the reply before it removes this
		text, err := statefile.Read(path+replySuffix, largestScript)
		if err == nil {
			return passReply(string(text))
		}
		if errors.Is(err, fs.ErrNotExist) {
			if err = nil; absent != nil { // also after a rollback to a call that the server has forgotten
				err = errors.Join(os.WriteFile(path, []byte(call.Encode()), 0o600), os.Mkdir(pending, 0o700))
			}
		}
		if err != nil || !wait.Sleep(ctx, replyEvery) {
			return cmp.Or(err, ctx.Err())
		}
	}
}

// addScript adds what a call would read: the script of a new job, which may be in a directory that only the caller
// sees, or the standard input.
func addScript(call url.Values, scheduler system.Scheduler) error {
	argv := call["argv"]
	if filepath.Base(argv[0]) != scheduler.Traits().Submit {
		return nil
	}
	options, operands := system.SplitOptions(argv[1:], scheduler.CountValues)
	source, err := scheduler.FindScript(options, operands)
	if _, asks := options.Last("--version -help"); err != nil || asks || source.Command != "" {
		return nil //nolint:nilerr // the command itself judges its arguments
	}
	if source.Path == "" {
		text, err := io.ReadAll(io.LimitReader(os.Stdin, largestScript))
		call.Set("input", string(text))
		return err
	}
	if text, err := statefile.Read(source.Path, largestScript); err == nil { // else the command says so
		call.Set("script", string(text))
		call.Set("at", strconv.Itoa(len(argv)-len(operands)))
	}
	return nil
}

func passReply(text string) error {
	reply, err := url.ParseQuery(text)
	status, malformed := strconv.Atoi(reply.Get("status"))
	_, failed := io.WriteString(os.Stdout, reply.Get("out"))
	_, _ = io.WriteString(os.Stderr, reply.Get("err")) // nowhere to report it
	if err = cmp.Or(err, malformed, failed); err != nil || status == 0 {
		return err
	}
	return &apierror.Exit{Code: status}
}

// clientServer runs the calls of a script.
type clientServer struct {
	dir  string // of Install
	home string // for a call whose working directory only the script sees
	// first is the id by which the script knows its job, and now the id of this run's job.
	first, now string

	mu    sync.Mutex           // guards taken
	taken map[string]time.Time // when each call was answered; zero while it runs
}

// serveClients serves the script's calls until ctx or the process ends.
func (s *Script) serveClients(ctx context.Context) error {
	plain, err := plainEnv(s.dir)
	number := s.Run.Scheduler().Traits().NumberVariable
	c := &clientServer{dir: s.dir, home: s.Run.Home(), first: plain[number], now: s.Getenv(number), taken: map[string]time.Time{}}
	if err := errors.Join(err, os.MkdirAll(filepath.Join(s.dir, callsName), 0o700), os.MkdirAll(filepath.Join(s.dir, pendingName), 0o700)); err != nil {
		return err
	}
	go func() {
		for wait.Sleep(ctx, serveEvery) {
			c.takeCalls(ctx)
		}
	}()
	return nil
}

// takeCalls starts the pending calls, and removes old ones.
func (c *clientServer) takeCalls(ctx context.Context) {
	pending, _ := os.ReadDir(filepath.Join(c.dir, pendingName)) // it goes with the job
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, answered := range c.taken {
		if path := filepath.Join(c.dir, callsName, id); !answered.IsZero() && time.Since(answered) > callsKept {
			_, _ = os.Remove(path), os.Remove(path+replySuffix) // else they go with the job
			delete(c.taken, id)
		}
	}
	for _, e := range pending {
		if answered, known := c.taken[e.Name()]; !known || !answered.IsZero() {
			c.taken[e.Name()] = time.Time{}
			go c.answer(ctx, e.Name())
		}
	}
}

// answer runs a call, unless that has been done.
func (c *clientServer) answer(ctx context.Context, id string) {
	path := filepath.Join(c.dir, callsName, id)
	if _, err := os.Lstat(path + replySuffix); err != nil {
		var out, errs bytes.Buffer
		status, err := c.runCall(ctx, path, &out, &errs)
		if err != nil {
			status = 255
			fmt.Fprintln(&errs, "lam:", err)
		}
		reply := url.Values{"out": {renameJob(out.String(), c.now, c.first)}, "err": {errs.String()}, "status": {strconv.Itoa(status)}}
		for statefile.Replace(path+replySuffix, []byte(reply.Encode())) != nil && wait.Sleep(ctx, system.TryAgain) {
			continue // the disk is full, and the command must not run twice
		}
	}
	_ = os.Remove(filepath.Join(c.dir, pendingName, id)) // else the next look finds the reply
	c.mu.Lock()
	defer c.mu.Unlock()
	c.taken[id] = time.Now()
}

func (c *clientServer) runCall(ctx context.Context, path string, out, errs io.Writer) (status int, _ error) {
	text, err := statefile.Read(path, 4*largestScript)
	call, malformed := url.ParseQuery(string(text))
	argv := call["argv"]
	if err != nil || malformed != nil || len(argv) == 0 {
		return 0, fmt.Errorf("the call in %s cannot be read: %w", path, cmp.Or(err, malformed, io.ErrUnexpectedEOF))
	}
	at, _ := strconv.Atoi(call.Get("at")) // 0 without a script
	for i := range argv {
		if i > 0 && i != at {
			argv[i] = renameJobInWord(argv[i], argv[i-1], c.first, c.now)
		}
	}
	dir := call.Get("dir")
	if _, err := os.Stat(dir); err != nil {
		dir = c.home
	}
	if at > 0 && at < len(argv) {
		remove, err := provideScript(&argv[at], dir, call.Get("script"))
		if err != nil {
			return 0, err
		}
		defer remove()
	}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = dir, call["env"], strings.NewReader(call.Get("input")), out, errs
	cmd.WaitDelay = time.Second // PBS's qsub leaves a process behind
	if err := cmd.Run(); cmd.ProcessState == nil || !cmd.ProcessState.Exited() {
		return 0, fmt.Errorf("%s: %w", argv[0], err)
	}
	return cmd.ProcessState.ExitCode(), nil
}

// provideScript replaces a path by that of a copy, unless the file has the text here, too.
func provideScript(path *string, dir, text string) (remove func(), _ error) {
	full := *path
	if !filepath.IsAbs(full) {
		full = filepath.Join(dir, full)
	}
	if here, err := statefile.Read(full, largestScript); err == nil && string(here) == text {
		return func() {}, nil
	}
	temp, err := makeSubmitDir()
	if err != nil {
		return nil, err
	}
	*path = filepath.Join(temp, filepath.Base(*path))
	return func() { _ = os.RemoveAll(temp) }, os.WriteFile(*path, []byte(text), 0o600)
}

// renameJob replaces a job's id in a text, if it has the name of a server: a bare number may be anything.
func renameJob(text, from, to string) string {
	if from == to || !strings.Contains(from, ".") {
		return text
	}
	return regexp.MustCompile(`(^|[^\w.\[\]])`+regexp.QuoteMeta(from)+`\b`).ReplaceAllString(text, "${1}"+to)
}

// renameJobInWord is renameJob for an argument, which may also have the bare number: in a list of dependencies, or
// alone, unless it may be the value of the option before it.
func renameJobInWord(word, before, from, to string) string {
	parts := strings.Split(word, ":")
	if number, _, _ := strings.Cut(from, "."); len(parts) == 1 && !system.HasWord("-N -A -P -p -s -W", before) || strings.Contains(parts[0], "after") {
		if at := slices.Index(parts, number); at >= 0 && from != to {
			parts[at] = to
		}
	}
	return renameJob(strings.Join(parts, ":"), from, to)
}
