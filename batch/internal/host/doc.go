// Package host answers questions about the files and processes of the node that a batch job runs on.
package host
