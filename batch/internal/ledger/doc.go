// Package ledger keeps the records of a batch job between its runs, in a directory that outlives the nodes.
// [Ledger] has the layout. Records change under file locks, so that any node may use them.
package ledger
