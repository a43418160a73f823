// Package smoke has the runs of real processes in `make test`: three nodes under load, of which
// each is killed once, and the commands of the README, the tutorial and the page on migration. It
// needs only the binary and bash. Package cluster has the longer tests.
package smoke
