// Package nodes has only tests: those of the tier, backups, restores and second regions that need
// whole nodes. They run on fake time; see package nodetest.
package nodes
