package bounds

import (
	"encoding/binary"
	"slices"

	"chronik/internal/base/kafka"
)

// Sizes for each partition, in bytes.
const (
	requestSize  = 16 + 4
	responseSize = 8 + 8
)

func encodeRequest(ids []kafka.TopicPartition) []byte {
	b := make([]byte, 0, len(ids)*requestSize)
	for _, id := range ids {
		b = appendPartition(b, id)
	}
	return b
}

func appendPartition(b []byte, id kafka.TopicPartition) []byte {
	return binary.LittleEndian.AppendUint32(append(b, id.Topic[:]...), uint32(id.Partition))
}

func partitionOf(b []byte) kafka.TopicPartition {
	return kafka.TopicPartition{Topic: kafka.TopicID(b), Partition: int32(binary.LittleEndian.Uint32(b[16:]))}
}

// Handle responds to the request of another node.
func (f *Finder) Handle(request []byte) ([]byte, error) {
	if len(request)%requestSize != 0 {
		return nil, kafka.ErrInvalidRequest.With("a request for the bounds of partitions has %d bytes", len(request))
	}
	response := make([]byte, 0, len(request)/requestSize*responseSize)
	for one := range slices.Chunk(request, requestSize) {
		b, ok := f.o.Local(partitionOf(one))
		if !ok {
			b = Bounds{kafka.NoOffset, kafka.NoOffset}
		}
		response = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(response, uint64(b.Start)), uint64(b.End))
	}
	return response, nil
}

// decodeResponse adds the bounds in a response to the map found.
func decodeResponse(response []byte, ids []kafka.TopicPartition, found map[kafka.TopicPartition]Bounds) {
	if len(response) != len(ids)*responseSize {
		return
	}
	for i, id := range ids {
		one := response[i*responseSize:]
		if b := (Bounds{kafka.Offset(binary.LittleEndian.Uint64(one)), kafka.Offset(binary.LittleEndian.Uint64(one[8:]))}); b.End >= 0 {
			found[id] = b
		}
	}
}
