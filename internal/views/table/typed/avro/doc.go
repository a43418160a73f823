// Package avro decodes Avro values into columns.
//
// [New] translates a schema once into typed.Parts, which map types to columns (types.go for complex
// types, decoder.go for the others). [Decoder.Decode] lets twmb/avro decode a value, and passes the
// result to the parts.
package avro
