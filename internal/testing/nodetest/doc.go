// Package nodetest runs whole nodes and their clients in a test.
//
// A test begins with [Run], which gives it fake time (testing/synctest), a private 127.0.0.1
// (simnet) and a disk in memory. Timeouts then ignore the machine's load, waiting costs little, and
// no port can be taken. The test's *testing.T identifies that machine for all other functions:
//
//	func TestMain(m *testing.M) { nodetest.Main(m) }
//
//	func TestOrders(t *testing.T) {
//		nodetest.Run(t, func(t *testing.T) {
//			n := nodetest.Start(t, "num.partitions=3")
//			nodetest.Produce(t, n, "orders", 0, 10)
//		})
//	}
//
// The order of goroutines still varies, so a test must wait for the condition that it needs. Fake
// time advances only while all goroutines wait, and not for a sync.Mutex. So a loop that neither
// sleeps nor uses the network stops the clock, and so does a wait for a mutex whose holder sleeps.
//
// A test that needs the operating system calls [Real] instead, in a file with the build tag
// integration.
//
// Start reading at machine.go, then node.go and cluster.go. The other files are clients.
package nodetest
