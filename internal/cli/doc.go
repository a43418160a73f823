// Package cli is the command line. `chronik start` runs a node; the other commands are clients of a
// node or of any other Kafka-compatible broker.
//
// Each command is a package of the same name, which exports its constructor, Command:
//
//   - start, dev: run a node, or a cluster on one machine
//   - topic, produce, consume, search, schema, table, group, txn: topics, records and their clients
//   - queue: the dead letters of share groups
//   - apply: apply and export, and the key apply.file
//   - user, acl, quota, cert: security
//   - cluster, health, explain, audit, log, telemetry: operation and diagnosis
//   - tier, backup, restore, region: the bucket
//   - recovery: `chronik recover`, after the loss of a majority
//   - link: migration from another Kafka cluster
//   - bench, verify: measurements, and tests of a running cluster
//
// The commands share these packages:
//
//   - connect, fetch: flags and clients of a cluster; offsets and ranges of partitions
//   - problems: the list of the cluster's problems
//   - subject: names and files of schemas, and requests to a registry
//   - state: the file of apply and export
//   - input, output, exit, process: arguments, printing, exit codes and signals
//   - secure, devcluster, takeover: --secure; the processes of a cluster; restores and promotions
//
// This package lists the commands in root.go, and has the parts that all of them share: the
// version, completion, manual pages, and the permissions that each command needs. Its tests span
// several commands; those of one command's whole lines are in package nodes. Start reading at
// root.go.
package cli
