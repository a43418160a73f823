// Package serde reads and writes the keys and values that Confluent's serializers exchange. It is
// the one decoder of consume, produce, search, tables and validation.
//
// [Parse] parses a schema of any type. [Unframe] finds the ID of the schema of a key or value: in
// its first five bytes, or in a header. A [Cache] has the parsed schemas by ID; it reads them from
// a [Registry], which is the node's own or a [Client] of another. A [Codec] caches parsed schemas.
package serde
