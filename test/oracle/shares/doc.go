// Package shares compares share groups with Apache Kafka (make oracle): members (members.go: keys
// 76 and 77, and the other keys of groups), sessions and records (sessions.go, records.go: 78 and
// 79), start offsets (offsets.go: 90 to 92), and the configuration of a group (configs.go). Start
// reading at shares.go.
package shares
