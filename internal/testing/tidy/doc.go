// Package tidy contains tests of the source tree: the layers of packages (the table in layers_test.go is also in
// docs/internals/architecture.md), reserved imports, sizes of files and functions, doc.go files, gofmt and file names.
package tidy
