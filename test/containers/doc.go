// Package containers runs the archive of `make image` on Podman, with Docker Compose and
// Testcontainers. The tests need root. They start their own Podman in private network, mount and
// process namespaces, so they cannot pull an image or touch the machine's containers, and leave
// nothing running.
//
// They cover the guides' commands, both files in deploy/compose, compose files in the style of
// those for Kafka's images, and a rolling upgrade from the previous release. Podman needs systemd
// to schedule health checks. The tests run without it, so they trigger the checks themselves.
//
// podman_test.go sets up the engine, compose_test.go runs the compose files, and guide_test.go
// follows the manual.
package containers
