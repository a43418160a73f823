package crc32c

import (
	"hash"
	"hash/crc32"
)

var table = crc32.MakeTable(crc32.Castagnoli)

// Sum returns the checksum of b.
func Sum(b []byte) uint32 { return crc32.Checksum(b, table) }

// Update returns the checksum of the bytes that have the checksum sum, followed by b.
func Update(sum uint32, b []byte) uint32 { return crc32.Update(sum, table, b) }

// New returns a hash that computes the checksum of a stream.
func New() hash.Hash32 { return crc32.New(table) }
