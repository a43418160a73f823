// Package deadletter writes a dead letter for each record that a share group gives up on
// (KIP-1191).
//
// The leader of the source partition reads the records from its log or the bucket, and produces the
// letters with acks=all. A [Writer] keeps no state: package share stores which records wait for
// their letters, and retries failed writes. A letter is therefore never lost, but may be written
// twice. A record that cannot be copied still gets a letter, which says why.
//
// Start reading at writer.go. letter.go has the headers, and read.go the reading of the source.
// Package retry lists letters and sends their records back.
package deadletter
