// Package results tests that exit status 0 means the result of a plain run. Each story takes a script through time limits
// and crashes under lam batch, while its owner or a neighbour works on its files.
package results
