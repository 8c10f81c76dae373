// Package phase decides which op of the leader a pod may carry out now
// (podapi.Op), which is answered from memory, and which is refused.
//
// state.go decides whose requests are accepted, as a pure function of terms, incarnations and
// attempts. The order of the steps is not defined here: stage.go asks pause.Position. Machine runs
// the ops one at a time within their deadlines, and resumes the ranks when the leader falls silent
// during a checkpoint. The supervisor implements the ops (Work).
package phase
