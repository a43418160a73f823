// Package schema defines what Avro, Protobuf and JSON Schema have in common: a [Schema] has a
// canonical text, can tell whether it reads the data of another schema, and converts between its
// payloads and JSON.
//
// The packages avro, protobuf and jsonschema each parse a [Source] into a Schema; package serde
// chooses among them. All are pure: a schema never causes a request or the reading of a file. On a
// node, they convert payloads within its [Memory].
package schema
