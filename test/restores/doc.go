// Package restores has property tests of the engine. A program builds a random process tree or random mappings,
// and must find them again after checkpoints, rollbacks, restarts and the takeover by a standby.
package restores
