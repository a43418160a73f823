// Package erase decides which records an erasure takes, and starts it. The command, the HTTP route
// and the console all run this code. Package cluster/erasure does the rest.
//
// [Service.Plan] changes nothing. It searches the topics (find.go) and their tables with their
// tags (tags.go), and adds what a compacted topic needs (compacted.go, forks.go). [Service.Start]
// has the leaders write the plan's tombstones (tombstones.go), and then commits its offsets to the
// metadata. In that order, a run that fails in between can be repeated: the records are still there
// to be found.
//
// The package has no state. A plan is not kept between its preview and its confirmation; the
// confirmation plans again, and compares [Plan.Digest].
//
// Selectors and records may identify a person. So this package logs nothing, and neither its errors
// nor the notes of a receipt quote them.
//
// Start reading at service.go.
package erase
