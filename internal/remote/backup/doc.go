// Package backup saves the state that tiering does not upload, so that a cluster can be restored
// from the bucket alone: the metadata, the committed offsets of groups, and the states of share
// groups (node.go).
//
// The controller's node writes the metadata as a numbered object whenever they have changed
// (service.go), and any node does so on request (save.go). Package ownership decides whether it
// may.
//
// Each node also writes the state that only this node knows: the ends of the partitions that it
// leads, and the offsets of the groups that it coordinates (node.go, report.go). Package restore
// reads all of this.
//
// The formats are in format-backup.md.
package backup
