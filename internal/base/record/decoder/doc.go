// Package decoder reads and writes keys and values that have no schema: numbers and UUIDs in the
// encodings of Kafka's serializers, and plain bytes. The console and the commands that print
// records share it, so that they show the same.
package decoder
