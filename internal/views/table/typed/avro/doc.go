// Package avro decodes Avro values into columns.
//
// [New] translates a schema into parts once (types.go for complex types, scalar.go for the others);
// [Decoder.Decode] lets twmb/avro decode a value and puts it into the parts.
package avro
