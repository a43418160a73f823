// Package metadatapb is generated from metadata.proto and command.proto. Package metadata converts
// its messages.
package metadatapb
