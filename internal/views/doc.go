// Package views holds the data that are derived from the records of topics.
//
//   - search: an index of words and fields, and queries
//   - table: Iceberg tables in the bucket
package views
