package handlers

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/kernel/sockhistory"
	"github.com/lampause/lampause/internal/kernel/tasktime"
	"github.com/lampause/lampause/journal/witness"
)

const (
	opIntercept = "intercept"
	opShow      = "show"
	opWatchUDP  = "watch-udp"
	opHistories = "histories"
	opSwap      = "swap"
	opTake      = "take"
)

// Tables say what the processes are shown. The calls of a table that is nil are not intercepted for its sake.
type Tables struct {
	Files *fileid.Table  `json:"files,omitempty"`
	Times tasktime.Table `json:"times"`
	PIDs  []int          `json:"pids,omitempty"` // that the job had before its restart; they add to earlier ones
}

// request has the argument of one method of Client.
type request struct {
	Op        string      `json:"op"`
	Tables    Tables      `json:"tables"`
	Numbers   []int       `json:"numbers,omitempty"`
	Sockets   []uint64    `json:"sockets,omitempty"`
	Listeners map[int]int `json:"listeners,omitempty"`
}

// reply has its results.
type reply struct {
	Filters   map[int][]byte        `json:"filters,omitempty"`
	Outdated  bool                  `json:"unwatched,omitempty"`
	Histories []sockhistory.History `json:"histories,omitempty"`
	Swapped   bool                  `json:"swapped,omitempty"`
	Failure   *apierror.Error       `json:"failure,omitempty"`
}

// Client steers the interception in an init. Its methods return witness.ErrNone if they need intercepted calls and there
// are none, and the errors of the transport.
type Client struct{ Init witness.Asker }

func (c Client) ask(ctx context.Context, q request) (r reply, err error) {
	raw, err := json.Marshal(q)
	if err == nil {
		raw, err = c.Init.Ask(ctx, raw)
	}
	if err == nil {
		err = json.Unmarshal(raw, &r)
	}
	switch {
	case err != nil:
		return r, fmt.Errorf("interception: %s: %w", q.Op, err)
	case r.Failure == nil:
		return r, nil
	case r.Failure.Code == apierror.Impossible:
		return r, fmt.Errorf("%w: %s", witness.ErrNone, r.Failure.Text)
	}
	return r, fmt.Errorf("interception: %s: %s", q.Op, r.Failure.Text)
}

// Intercept has calls intercepted where possible, even without a journal, so that Show can work. It precedes the first
// process. Show will need no new filters for the tables that are given here.
func (c Client) Intercept(ctx context.Context, t Tables) error {
	_, err := c.ask(ctx, request{Op: opIntercept, Tables: t})
	return err
}

// Show puts tables in force, or withdraws those whose filters were not installed. If the filters of the frozen
// processes are outdated then, it plans new ones for each, by pid.
func (c Client) Show(ctx context.Context, t Tables) (outdated bool, filters map[int][]byte, err error) {
	r, err := c.ask(ctx, request{Op: opShow, Tables: t})
	return r.Outdated, r.Filters, err
}

// WatchUDP announces the descriptor numbers of UDP sockets, before the first process of a pod.
func (c Client) WatchUDP(ctx context.Context, numbers []int) error {
	_, err := c.ask(ctx, request{Op: opWatchUDP, Numbers: numbers})
	return err
}

// FetchHistories returns the histories of all sockets of a pod's frozen processes, given their inodes.
func (c Client) FetchHistories(ctx context.Context, sockets []uint64) ([]sockhistory.History, error) {
	r, err := c.ask(ctx, request{Op: opHistories, Sockets: sockets})
	return r.Histories, err
}

// Swap closes the listeners, while all processes are frozen. Once it has swapped, or failed, no process may run before
// Take has succeeded.
func (c Client) Swap(ctx context.Context) (swapped bool, err error) {
	r, err := c.ask(ctx, request{Op: opSwap})
	return r.Swapped, err
}

// Take puts the planned filters in force. listeners are their descriptors, by pid.
func (c Client) Take(ctx context.Context, listeners map[int]int) error {
	_, err := c.ask(ctx, request{Op: opTake, Listeners: listeners})
	return err
}
