// Package views holds what is derived from the records of topics.
//
//   - search: an index of words and fields, and queries
//   - table: Iceberg tables in the bucket
package views
