// Package protobuf decodes Protobuf values into columns.
//
// [Compile] reads a schema: the source of a .proto file or a descriptor set (file.go).
// [File.Decoder] translates one of its messages into parts (types.go). The folder imports has the
// files that schema registries know without being told: google/type, which is Google's work under
// the Apache License 2.0, and confluent.
package protobuf
