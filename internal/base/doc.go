// Package base holds the shared building blocks. Nothing in it knows of a cluster.
//
//   - kafka, wire, record: Kafka's types and errors, its frames, and record batches
//   - erased: the list of a partition's erased offsets, and the filter for its batches
//   - rangeread: reading a range of a partition without a consumer
//   - config, acl, compat: all keys; ACLs; the levels at which releases work together
//   - clock, vfs: time and files, which simulations replace
//   - chunk: the memory for the newest bytes of segments
//   - wall: the time that most nodes agree on, by which things are stamped and expire
//   - pace: rate limits, the CPU budget of background work, backoff
//   - memory: the memory limit of the process, and the size of budgets under it
//   - budget: limits on the state that clients create, and who creates it
//   - service: how the parts of a node start and stop
//   - contain: which panics end only a request or job, and which end the process
//   - invariant: reporting a state that only a bug can cause
//   - certs, textfile, crc32c, cursor: certificates, text encodings, checksums, binary decoding
//   - jsonscan: the reader of JSON records
//   - keystore: JKS and PKCS #12 files
//   - lists: functions on slices that the standard library lacks
//   - chans: waking a goroutine, testing for a closed channel, and a semaphore
//   - shell, units, human: quoting of commands; parsing and printing of sizes, durations and counts
//   - histogram, loglevel: latencies, log levels
//   - kerberos: both sides of a login with Kerberos
//   - login: the properties with which Kafka clients connect and authenticate
package base
