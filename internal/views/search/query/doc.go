// Package query parses search queries and compares records with them.
//
// A [Query] is a tree of conditions. Each condition can test a record that package text has split
// into words, and can say which blocks of the index may have matching records. Start reading at
// parse.go, then condition.go.
package query
