// Image builds the last stage of a Dockerfile as an OCI archive, without a container engine. The
// directory STAGES/ARCH stands for the root of the earlier stage.
//
//	image -dockerfile FILE -stages STAGES -o FILE ARCH...
//
// Start reading at main.go. dockerfile.go reads the stage, and archive.go writes the layers and the
// index of all architectures.
package main
