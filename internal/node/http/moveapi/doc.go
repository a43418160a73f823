// Package moveapi has the routes that plan, start, cancel and follow moves of replicas: for one
// partition, for another replication factor, for the drain of a node, and for the balancer. Package
// rebalance makes the plans. A dry run applies the controller's checks to this node's metadata.
package moveapi
