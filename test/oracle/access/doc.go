// Package access compares access control with Apache Kafka: the decisions of package acl with those
// of Kafka's StandardAuthorizer over random rules and requests, and the APIs that change rules,
// credentials and quotas.
package access
