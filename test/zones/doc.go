// Package zones tests replication through the bucket with real processes (`make zones`, as root):
// three nodes in three racks, and versitygw. Each node has a network namespace, whose interfaces
// count its bytes for other nodes apart from those for the store and for clients. Start reading at
// network_test.go.
package zones
