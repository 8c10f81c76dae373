// Package phase decides which op of the leader a pod may carry out now
// (podapi.Op), which is answered from memory, and which is refused.
//
// state.go says who may command, as a pure function of terms, incarnations and attempts.
// The order of the steps is not known here: stage.go asks pause.Position. Machine has the
// ops carried out one at a time within their deadlines, and lets a pod go on by itself whose
// leader fell silent during a checkpoint. What an op does is the work of others.
package phase
