// Package clitest runs the tests of commands on fake time. [Bubble] gives a test a context with a
// sandbox (see package process): a private 127.0.0.1 in memory, and a disk that does not wait. The
// commands and nodes that run with this context use the sandbox, and so do [Listen], [Serve] and
// [Client].
package clitest
