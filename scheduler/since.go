package scheduler

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// Position is an entry of the log.
type Position struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// Seat is what a node needs to know when it joins a cluster without a log.
type Seat struct {
	Boot  job.Boot `json:"boot"`  // the lowest that may join
	Since Position `json:"since"` // for Config.Since
}

// lacks reports whether a log that ends at p is missing the given committed entry.
func (p Position) lacks(entry Position) bool {
	return p.Term < entry.Term || p.Term == entry.Term && p.Index < entry.Index
}

// A voter that returns without its log receives the log again from the beginning. Until the new log reaches
// the entry that removed the node's vote, it describes a configuration in which this node votes, along with
// voters that have since been replaced. Together they could form the majority of a configuration that no
// longer exists. So the node votes for no candidate that lacks that entry, and does not stand for election.
// sinceFile records the entry, from before the log is created until the log contains it.
const (
	sinceFile = "since.json"
	never     = 24 * time.Hour // raft's timeout for standing for election in the meantime
	passLook  = 100 * time.Millisecond
)

// sinceFormat is the version of sinceFile.
const sinceFormat statefile.Format = 1

// Since returns the entry that the log in a directory still has to reach, the zero value for none.
func Since(dir string) (p Position, err error) {
	file := filepath.Join(dir, sinceFile)
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err != nil {
		return p, fmt.Errorf("%s: %w", file, err)
	}
	err = sinceFormat.Unmarshal(file, text, &p)
	return p, err
}

// noteSince records Config.Since, and returns the entry that the log has to reach, nil for none.
func noteSince(c *Config) (*Position, error) {
	p, err := Since(c.Dir)
	if err == nil && c.Since != (Position{}) && c.Since != p {
		p, err = c.Since, sinceFormat.Save(filepath.Join(c.Dir, sinceFile), c.Since)
	}
	if err != nil || p == (Position{}) {
		return nil, err
	}
	return &p, nil
}

// last returns the end of this node's log.
func (s *Scheduler) last() Position {
	stats := s.raft.Stats()
	end := func(what string) Position {
		term, _ := strconv.ParseUint(stats["last_"+what+"_term"], 10, 64)
		index, _ := strconv.ParseUint(stats["last_"+what+"_index"], 10, 64)
		return Position{term, index}
	}
	at := end("log")
	if snapshot := end("snapshot"); at.lacks(snapshot) {
		return snapshot
	}
	return at
}

// pass lets this node vote and stand for election normally once its log has reached the entry.
func (s *Scheduler) pass(ctx context.Context) {
	since := s.since.Load()
	if since == nil {
		return
	}
	for s.raft.LastIndex() < since.Index || s.last().lacks(*since) { // a non-voter may stay without a log indefinitely
		s.cfg.Rest(ctx)
		heard, pause := s.contacts.changed.Next(), passLook
		if s.contacts.silence() > time.Second { // no leader sends entries
			pause = wait.UntilTick(time.Second)
		}
		select {
		case <-ctx.Done():
			return
		case <-heard:
		case <-time.After(pause):
		}
	}
	if err := os.Remove(filepath.Join(s.cfg.Dir, sinceFile)); err != nil {
		s.log.Warn().Err(err).Msg("the next start looks again whether the log is whole")
	}
	s.since.Store(nil)
	s.pace(1)
}

// mayElect reports whether raft may handle this request to take part in an election.
func (s *Scheduler) mayElect(command any) bool {
	since := s.since.Load()
	switch c := command.(type) {
	case *raft.RequestVoteRequest:
		return since == nil || !Position{c.LastLogTerm, c.LastLogIndex}.lacks(*since)
	case *raft.RequestPreVoteRequest:
		return since == nil || !Position{c.LastLogTerm, c.LastLogIndex}.lacks(*since)
	case *raft.TimeoutNowRequest:
		return since == nil
	}
	return true
}
