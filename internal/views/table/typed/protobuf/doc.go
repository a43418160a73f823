// Package protobuf decodes Protobuf values into columns.
//
// [Compile] reads a schema: the source of a .proto file or a descriptor set (decoder.go).
// [File.Decoder] translates one of its messages into parts (types.go).
package protobuf
