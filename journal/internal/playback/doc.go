// Package playback restores the files of a volume to their state at an epoch.
//
// A [Rollback] has three steps. The survey reads the journals and the evidence of other writers. The plan decides what
// may happen to each file, and refuses if room is short. Then a player restores each epoch, newest first. Every step is
// idempotent, so a playback that was killed starts over.
//
// The package starts no goroutine, and knows nothing of recording. The caller stops that first, and chooses the one node
// that plays a volume back.
package playback
