// Package fabric builds the C tests in fabric/test with sanitizers, and runs them.
package fabric
