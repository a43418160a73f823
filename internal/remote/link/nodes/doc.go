// Package nodes has only tests: those of links that need whole nodes. They run on fake time; see
// package nodetest.
package nodes
