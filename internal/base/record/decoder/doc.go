// Package decoder decides how a key or value is shown, and reads and writes those that have no
// schema: numbers and UUIDs in the encodings of Kafka's serializers, and plain bytes. The console,
// the HTTP API with its exports, search and the commands share it, so that they agree.
//
// Start reading at [Name.Read]. Whether bytes have a schema is decided by serde.Frame.Trusted.
package decoder
