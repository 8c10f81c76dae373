// Package catalog shows a user's batch jobs from outside, submits them again and removes what they left.
//
// The ledger of a job has its figures, and Slurm has its state. The Index only says where the ledgers are, and
// remembers jobs that have none yet, or none any more. No job depends on it.
package catalog
