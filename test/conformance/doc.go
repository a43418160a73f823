// Package conformance runs the integration tests of franz-go's client, those of the version that
// go.mod names, against three nodes (`make conformance`). Nothing of them is copied: the test
// builds them from the module cache.
package conformance
