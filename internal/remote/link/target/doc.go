// Package target is the cluster into which links copy, as the steps of a migration see it from one
// node. [Cluster] changes links in the metadata, keeps their logins, and asks all nodes for the
// state that the metadata lack: log ends and lag (status.go), and disks and groups (survey.go).
package target
