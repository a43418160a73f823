// Image builds a stage of a Dockerfile as an OCI archive, without a container engine. The directory
// STAGES/ARCH stands for the root of the stages from which it copies.
//
//	image -dockerfile FILE -stages STAGES -target STAGE -name NAME:TAG -o FILE ARCH...
//
// Start reading at main.go. dockerfile.go reads the stage, and archive.go writes the layers and the
// index of all architectures.
package main
