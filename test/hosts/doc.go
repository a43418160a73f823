// Package hosts tests that one sick node does not take a cluster down (`make hosts`, as root). Each
// of three nodes has a network namespace with a firewall, and ext4 on a loop device. Producers and
// consumer groups of Java, librdkafka and franz-go run with their defaults, while one node gets a
// fault that does not heal.
//
// The tests assert outcomes: the clients resume, no acknowledged record is lost, and the commands
// name the node. They print the interruptions, which mean little on a busy machine. By default each
// fault strikes either a plain leader or the controller; with -long it strikes both in turn.
//
// Start reading at faults_test.go, then lab_test.go.
package hosts
