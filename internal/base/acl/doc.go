// Package acl decides who may do what, as Apache Kafka's StandardAuthorizer does.
//
// A [Set] holds the cluster's rules. It is immutable and part of metadata.Image; a change returns a
// new Set that shares the unchanged parts. [Set.Decide] evaluates one request against the rules,
// and an [Authorizer] adds the super users of the cluster and of the node's configuration, and the
// node's setting for resources without rules.
//
// Rules are grouped by resource type, principal and host, so that a decision needs at most four
// groups, whatever the number of rules. In a group, literal names are a map. Prefixes are sorted,
// and each prefix links to the next shorter prefix that it begins with, so that one binary search
// finds all matching prefixes.
//
// Start reading at rule.go, then set.go and decide.go.
package acl
