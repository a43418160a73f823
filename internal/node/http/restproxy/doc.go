// Package restproxy has the routes of Confluent's REST Proxy that produce records, so that its
// clients need only another address. produce_topic.go has those of v2, produce_cluster.go those of
// v3, stream.go the streaming mode of v3, topics.go the routes with which producers check their
// topic, and errors.go Confluent's error codes.
//
// The package only translates. It has no state; web and recordapi check logins and limits, and
// package producer writes the records.
package restproxy
