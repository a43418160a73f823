package producer

import (
	"encoding/binary"
	"hash/crc32"
	"hash/fnv"
	"slices"
)

// Partitioner names the way in which a client maps keys to partitions. The zero value is Murmur2.
type Partitioner string

// The default partitioners of the common clients.
const (
	Murmur2 Partitioner = "murmur2"
	CRC32   Partitioner = "crc32"
	FNV1a   Partitioner = "fnv1a"
)

// Auto stands for the partitioner that a topic's keys show; see [SampleKeys].
const Auto Partitioner = "auto"

// WantPartitioner is the message for a name that is not valid.
const WantPartitioner = "want auto, murmur2 (as in Java), crc32 (librdkafka) or fnv1a (Sarama)"

var partitioners = [...]Partitioner{Murmur2, CRC32, FNV1a}

// Valid reports whether users may give this name.
func (p Partitioner) Valid() bool { return p == Auto || slices.Contains(partitioners[:], p) }

// Partition returns the partition of a key in a topic with that many partitions.
func (p Partitioner) Partition(key []byte, partitions int32) int32 {
	return int32(p.hash(key) % uint32(partitions))
}

// hash returns the number whose remainder is the partition of a key.
func (p Partitioner) hash(key []byte) uint32 {
	switch p {
	case CRC32:
		return crc32.ChecksumIEEE(key)
	case FNV1a:
		h := fnv.New32a()
		_, _ = h.Write(key) // a hash never fails
		signed := int64(int32(h.Sum32()))
		return uint32(max(signed, -signed)) // as in Sarama
	}
	return murmur2(key) & 0x7fffffff
}

// murmur2 is the 32-bit MurmurHash2, with Kafka's seed.
func murmur2(data []byte) uint32 {
	const seed, m = 0x9747b28c, 0x5bd1e995
	h := seed ^ uint32(len(data))
	for ; len(data) >= 4; data = data[4:] {
		k := binary.LittleEndian.Uint32(data) * m
		h = h*m ^ (k^k>>24)*m
	}
	if len(data) > 0 {
		var tail [4]byte
		copy(tail[:], data)
		h = (h ^ binary.LittleEndian.Uint32(tail[:])) * m
	}
	h = (h ^ h>>13) * m
	return h ^ h>>15
}
