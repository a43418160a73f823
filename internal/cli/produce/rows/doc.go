// Package rows reads CSV and JSON files for `chronik produce`, one row or object at a time and in
// bounded memory. It accepts files as spreadsheets and editors save them. Where a file could mean
// two things, the error names the flag that decides.
//
// Start reading at [Table] and [Objects]. [Layout] turns a row into JSON, and [Notation] says how
// it writes numbers and times.
package rows
