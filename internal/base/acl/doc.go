// Package acl decides who may do what, as Apache Kafka's StandardAuthorizer does.
//
// A [Set] holds the cluster's rules. It is immutable and part of metadata.Image; a change returns a new Set that shares what it does not change.
// [Set.Decide] evaluates one request against it, and an [Authorizer] adds the super users of the cluster and of the node's configuration, and what
// that says about resources without rules.
//
// Rules are grouped by resource type, principal and host, so that a decision needs at most four groups, whatever the number of rules. In a group,
// literal names are a map. Prefixes are sorted, and each one knows the next shorter prefix that it begins with, so that one binary search finds
// all that match.
//
// Start reading at rule.go, then set.go and decide.go.
package acl
