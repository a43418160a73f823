// Package nodes has only tests: those of the HTTP API and the console
// that need whole nodes. They run on fake time; see package nodetest.
package nodes
