// Package inproc lets code inside a node use Kafka's API without a connection: for the clients of
// the HTTP port, and for the node's own dead letters. A request runs in this process if it is for
// this node, and otherwise travels over the connection between the nodes, together with the
// identity of its client. Packages in lower layers, such as that of links, get [Client.Call] as a
// function.
package inproc
