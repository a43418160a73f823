// Package kgotest prepares franz-go's client for a process with several bubbles of
// testing/synctest. It is apart from testkit, so that most tests do not link the client.
package kgotest
