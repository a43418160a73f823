// Package clusterapi has the routes and metrics for the cluster as a whole: its nodes and its
// level, the stream of metadata events and their timeline, whether a node may stop, the audit of
// replicas, and the settings in which nodes differ. Most of it is computed from this node's
// metadata.
package clusterapi
