// Package queue implements `chronik queue`, which lists the dead letters of a share group and sends
// their records back. It parses and prints; package retry does the work.
package queue
