// Package backuptest stands in for the rest of a node in the tests of ownership, backup and
// restore.
package backuptest
