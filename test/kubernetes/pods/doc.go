// Package pods tests the Helm chart on a real Kubernetes cluster, which cluster.sh starts on this
// machine. The tests skip, and say why, where it cannot.
//
// The cluster has three machines in three zones. Under acks=all load, no write may fail or be lost
// in an upgrade from the last release and its rollback, with new addresses for all pods, a drain, a
// lost volume or a lost zone, while scaling from 3 to 5 to 3 pods, or while a second port opens.
// Other tests cover the guide's commands, maintenance, refused rollbacks, node ports and logins.
//
// Each test has a namespace and a release of its own (release_test.go), and some have Java and
// librdkafka clients in pods (load_test.go). TestLife drains and switches off the machines node-2
// and node-3, so the tests that run beside it keep their pods on node-1.
package pods
