// Package sturdy tests on a real Slurm that a protected job survives what a plain one does, and that it is requeued at
// once after anything else. TestBatchChaos does so with random faults; docs/benchmarks.md describes them.
package sturdy
