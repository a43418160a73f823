// Command segmentio does what a user of segmentio/kafka-go does, with its connections and its newer
// client: segmentio BOOTSTRAP PREFIX.
package main
