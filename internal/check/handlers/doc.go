// Package handlers tests the handlers of internal/intercept together, on each backend.
package handlers
