// Package feed copies the records of a link into the partitions that this node leads.
//
// A [Fetcher] compares the end of each log with the source, and stops the partition if their
// histories differ (partition.go). Otherwise it assigns the partition to a session, which fetches
// from one broker of the source and appends (session.go).
package feed
