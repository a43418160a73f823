// Package nodes has only tests: those that run whole command lines, most of them against whole
// nodes. They share one package because each test binary with them links the whole program.
//
// A file's name begins with that of its command. Most tests run on fake time (package clitest);
// those in the files *_real_test.go start processes.
package nodes
