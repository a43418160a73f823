// Package rights lists the permissions that each of Kafka's APIs may check. A test compares the
// handlers with the list, and the manual's page of the APIs is generated from it.
package rights
