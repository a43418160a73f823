// Package protobuf implements schema.Schema for Protobuf.
//
// [Compile] reads the source of a .proto file or a descriptor with protocompile (compile.go), also
// in the dialect of Confluent's Java libraries (dialect.go). [Parse] adds what a registry needs:
// the canonical text, which is printed from the compiled file and so does not depend on the form in
// which it came (text.go), the rules of compatibility (reads.go), and payloads (check.go, json.go).
// A payload begins with message indexes (indexes.go). Most payloads are converted straight between
// their bytes and JSON (from_wire.go, to_wire.go); the library parses the others (fields.go).
// size.go estimates the memory of both ways.
//
// The folder imports has the files that schema registries know without being told: google/type and
// confluent. They are the work of Google and of Confluent, under the Apache License 2.0.
// THIRD_PARTY_NOTICES names their sources.
package protobuf
