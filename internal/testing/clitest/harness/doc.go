// Package harness runs chronik's command line in the tests of commands. Those tests stand in the
// packages cli and cli/nodes, whose TestMain calls [Main].
//
// Within clitest.Bubble, a test starts nodes with [StartNode] or one of its variants, and checks
// commands with [RunSteps]. With the build tag integration, it can also start child processes.
package harness
