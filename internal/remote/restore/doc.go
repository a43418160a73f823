// Package restore reads what another cluster has left in the bucket, and copies its metadata.
//
// A restore begins with the last metadata backup and the nodes' reports (restore.go, reports.go).
// It adds the uploads that are newer than the backup (listing.go, find.go, found.go), chooses the
// packs and the cut (packs.go), and accounts for everything else in its result (result.go).
// groups.go decides which groups were deleted. earlier.go finds the records that a restored cluster
// had not saved when it was lost in turn. facts.go gathers what package history needs to choose
// each log.
//
// A [Service] plans a restore (overview.go), and begins it by taking the directory over
// (service.go). Package standby does the rest: it appends the records, and uses a [Follower] to
// copy the metadata (follow.go, copy.go). Each step is derived from the bucket and the metadata, so
// a restore continues after a restart or a change of the controller.
//
// The survivors of a lost majority read the bucket in the same way (survivors.go).
package restore
