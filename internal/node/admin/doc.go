// Package admin changes and describes topics, configurations, groups, users, ACLs and quotas.
// Commands, HTTP routes and `apply` parse their input, call a [Client], and print the result.
//
// A Client only sends Kafka requests. A command sends them over the network, so it also works with
// Apache Kafka and with older nodes. A route passes them to the node's handlers as the HTTP user,
// so both ports apply the same ACLs and quotas.
//
// Start reading at client.go. reset.go has the only change that takes several steps.
package admin
