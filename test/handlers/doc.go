// Package handlers tests the handlers of intercept together, on each backend.
package handlers
