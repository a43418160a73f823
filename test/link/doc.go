// Package link migrates from real Apache Kafka to chronik with the commands that an operator uses
// (`make links`), and measures what a link costs (`make link-costs`).
//
// The source is three brokers of the current release, or one of 2.8 with ZooKeeper. Its authorizer
// is on, and the link has only the rights that the manual names.
package link
