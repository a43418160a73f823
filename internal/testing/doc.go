// Package testing holds what only tests use.
//
//   - testkit: seeds, deadlines and polling
//   - kgotest: franz-go's client in several bubbles of fake time
//   - txntest: both kinds of transactional producers
//   - peertest: calls between services, without connections
//   - vfstest: a file system in memory that crashes, and one that injects faults
//   - buckettest: a bucket in memory that fails
//   - coordtest: a driver and a log in memory for the coordinator's state machines
//   - clustertest: metadata and replicated logs for the tests of features
//   - backuptest: what backups and restores need from the rest of a node
//   - seeded: a Go runtime whose schedule follows a seed, for the simulation
//   - sim: whole clusters on fake time, with faults
//   - nodetest: whole nodes and their clients on fake time, for the tests of features
//   - webtest: metadata and checks of responses, for the tests of routes
//   - rights: the permissions that each of Kafka's APIs may check
//   - clitest: commands on fake time
//   - matrix: each operation on each kind of topic and group
//   - lifecycle: what deletions, forks, restores and failovers do to each kind of state
//   - tidy: the rules of the source tree and the manual
package testing
