// Package rebalance plans and runs moves of replicas between brokers.
//
// [Make] is pure: it computes a [Plan] from the metadata image, the sizes of partitions and the
// brokers' disks. Its goals have an order, and no goal undoes an earlier goal (type [Goal]). Start
// reading there.
package rebalance
