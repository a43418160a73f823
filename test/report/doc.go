// Report reads the output of `go test -json`, and prints a line for each package as it ends, with
// the output of the tests that failed. `go test` alone prints packages in the order of its
// arguments, so one slow package holds back the results of all later ones.
//
// Its last lines name the tests that a time limit or SIGTERM has found running.
//
// The exit code is 1 if a package failed, or if none passed.
package main
