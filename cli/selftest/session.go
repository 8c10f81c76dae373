package selftest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"syscall"

	"github.com/lampause/lampause/lamd/doctor"
)

// Run starts argv, a command that calls Serve or ServeSubmit, and returns its verdicts; checks supply their cures.
// The command has a session of its own, so that it cleans up even if the caller is killed. What it says meanwhile
// goes to progress, unless that is nil.
//
// Expected errors: ctx's, after the cleanup.
func Run(ctx context.Context, argv []string, checks []doctor.Result, progress io.Writer) ([]doctor.Result, error) {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	var out, complaints bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = &out, &complaints, &syscall.SysProcAttr{Setsid: true}
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("self-test: %w", err)
	}
	cmd.Cancel, cmd.WaitDelay = in.Close, 2*cleanupLimit
	if progress != nil {
		cmd.Stderr, cmd.WaitDelay = progress, 2*removeLimit
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("self-test: %w", err)
	}
	_ = json.NewEncoder(in).Encode(checks) // Wait tells why nobody reads
	var verdicts []doctor.Result
	if err = cmd.Wait(); err == nil {
		err = json.Unmarshal(out.Bytes(), &verdicts)
	}
	if err != nil {
		return nil, fmt.Errorf("self-test: %w: %s", err, &complaints)
	}
	return verdicts, nil
}

// serve is the other side of Run. The context of test ends when in is closed; then nobody waits for the verdicts.
func serve(ctx context.Context, in io.Reader, out io.Writer, test func(context.Context, []doctor.Result) []doctor.Result) error {
	var checks []doctor.Result
	if err := json.NewDecoder(in).Decode(&checks); err != nil {
		return fmt.Errorf("read the checks: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // ends with the process
		_, _ = io.Copy(io.Discard, in)
		cancel()
	}()
	if verdicts := test(ctx, checks); ctx.Err() == nil {
		return json.NewEncoder(out).Encode(verdicts)
	}
	return nil
}
