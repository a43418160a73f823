// Package feed copies the records of a link into the partitions that this node leads.
//
// A [Fetcher] compares the end of each log with the source (prepare.go), and then assigns the
// partition to a session. There is one session for each broker of the source; it fetches and
// appends (session.go, receive.go). A partition whose history differs from the source stops until
// an operator decides (partition.go).
package feed
