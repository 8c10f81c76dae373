package scheduler

import "github.com/hashicorp/raft"

// Besides its heartbeats, a leader tells every follower about three times a second what is committed, even
// if nothing has changed. Those repetitions are a third of what wakes a quiet voter, so they are left out
// while the follower answers its heartbeats. Now and then one is sent all the same.
const repeatsLeftOut = 8

// frugal is a pipeline to one follower that leaves repetitions out. raft uses it from one goroutine.
type frugal struct {
	raft.AppendPipeline
	w  *witness
	to raft.ServerID

	told    progress // by the last request that was sent
	before  uint64   // sequence number of the last request, sent or not
	leftOut int      // since the last one that was sent
}

// progress is all that a request without entries says.
type progress struct{ term, last, committed uint64 }

// AppendEntriesPipeline implements raft.Transport.
func (w *witness) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := w.transport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	return &frugal{AppendPipeline: p, w: w, to: id}, nil
}

// AppendEntries implements raft.AppendPipeline. A request that is left out has no future; raft takes all
// futures from Consumer.
func (f *frugal) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	says, steady := progress{args.Term, args.PrevLogEntry, args.LeaderCommitIndex}, f.w.steady(f.to, f.before)
	f.before = f.w.number()
	if len(args.Entries) == 0 && says == f.told && steady && f.leftOut < repeatsLeftOut {
		f.leftOut++
		f.w.sleeper.hold() // raft starts its next timer only afterwards
		return nil, nil    //nolint:nilnil // see above
	}
	f.told, f.leftOut = says, 0
	return f.AppendPipeline.AppendEntries(args, resp)
}

// steady reports whether a follower has answered a request since a sequence number, and none has failed. A
// follower that was restarted has forgotten what is committed, and the first request to it fails.
func (w *witness) steady(id raft.ServerID, since uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.heard[id].sent > since && w.failed[id] < since
}

// fails reports whether a follower has not answered since a request to it failed.
func (w *witness) fails(id raft.ServerID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failed[id] > w.heard[id].sent
}

// fail notes that a request to a follower has failed.
func (w *witness) fail(id raft.ServerID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.count++
	w.failed[id] = w.count
}
