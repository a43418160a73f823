// Package containers runs the archive of `make image`, and compose files, without a container
// engine. A container is a process in its own Linux namespaces, with the image's files as a
// read-only root and the image's user. The tests need root, ip and nsenter.
//
// engine_test.go plays the engine, compose_test.go reads the files, and guide_test.go follows the
// manual.
package containers
