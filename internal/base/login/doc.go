// Package login reads the properties with which a Kafka client connects and authenticates, as
// Kafka's tools take them from a file. The commands use it, and so do links to other clusters.
//
// [Parse] reads no file. [Inline] replaces the names of files by their contents as PEM, so that
// the properties can be used on another machine.
package login
