// Package compare reads a range of a partition in both clusters of a link (cursor.go), and finds
// the first record that differs (compare.go).
package compare
