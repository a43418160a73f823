// Package query parses search queries and compares records with them.
//
// A [Query] is a tree of conditions. Each condition can decide about a record whose words package
// text has found, and say which blocks of the index may have matching records. Start reading at
// parse.go, then condition.go.
package query
