// Package tidy contains tests of the source tree: the order of wings and packages, reserved
// imports, sizes of files and functions, the width of comments, doc.go files, gofmt and file names;
// and the links and paragraphs of the manual.
package tidy
