package job

// JournalLoss says that the journal lacks something of a job's files, for example for want of room. A rollback to Epoch
// or an earlier epoch is incomplete. The zero value is no loss.
type JournalLoss struct {
	Epoch  Epoch  `json:"epoch"`
	Reason string `json:"reason"`
	// Recurs says that the checkpoint itself could not save an open file, so another checkpoint would not help.
	Recurs bool `json:"recurs,omitempty"`
}

// Affects reports whether the loss makes a rollback to epoch e incomplete.
func (l JournalLoss) Affects(e Epoch) bool { return l.Reason != "" && e <= l.Epoch }

// NeedsCheckpoint reports whether a job with that newest checkpoint should take another one at once.
func (l JournalLoss) NeedsCheckpoint(newest Epoch) bool { return l.Affects(newest) && !l.Recurs }

// Supersedes reports whether the loss affects more epochs than a known one, or newly asks for a checkpoint.
func (l JournalLoss) Supersedes(known JournalLoss) bool {
	return l.Reason != "" && (!known.Affects(l.Epoch) || l.Epoch == known.Epoch && known.Recurs && !l.Recurs)
}

// Risk tells the user what the loss means.
func (l JournalLoss) Risk() string { return "a rollback would be incomplete: " + l.Reason }
