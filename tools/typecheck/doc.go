// Typecheck checks the types of packages and their tests for another platform.
// It reads only source, so it takes a fraction of the time of go vet, which compiles all
// dependencies for that platform first.
//
//	typecheck GOOS/GOARCH TAGS PACKAGE...
package main
