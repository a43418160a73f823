package source

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/rangeread"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
)

// Position is an offset in a partition.
type Position struct {
	Name
	Offset kafka.Offset
}

// FetchOnce fetches without waiting, and returns a result for each position. The source sends up to
// the given bytes of each partition, but at least the first batch of the response.
func (s *Client) FetchOnce(ctx context.Context, leader kafka.BrokerID, from []Position, bytes int32) ([]rangeread.Result, error) {
	if leader < 0 {
		return nil, kerr.LeaderNotAvailable
	}
	ctx, cancel := context.WithTimeout(ctx, RequestMax)
	defer cancel()
	req := rangeread.Request{Uncommitted: true, MaxBytes: int32(min(int64(bytes)*int64(len(from)), 16<<20))}
	for _, at := range from {
		req.From = append(req.From, rangeread.Position{Topic: at.Topic, Partition: at.Index, Offset: at.Offset, MaxBytes: bytes})
	}
	return req.Send(ctx, s.Broker(int(leader)).RetriableRequest)
}

// ByLeader groups positions by the leaders of their partitions.
func (c *Catalog) ByLeader(from []Position) map[kafka.BrokerID][]Position {
	all := map[kafka.BrokerID][]Position{}
	for _, at := range from {
		leader := c.Topics[at.Topic].Partitions[at.Index].Leader
		all[leader] = append(all[leader], at)
	}
	return all
}

// Unreadable returns the topics on which the link's credentials lack READ. Only a fetch can tell,
// because permissions may also come from roles and policies.
func (s *Client) Unreadable(ctx context.Context, catalog *Catalog, topics []metadata.FollowTopic) (denied []string) {
	from := lists.Map(topics, func(f metadata.FollowTopic) Position { return Position{Name{f.Name, 0}, f.Starts[0]} })
	byLeader := catalog.ByLeader(from)
	for _, leader := range slices.Sorted(maps.Keys(byLeader)) {
		parts, _ := s.FetchOnce(ctx, leader, byLeader[leader], 1) // other errors are usually temporary, and the status shows those that last
		for i, p := range parts {
			if errors.Is(p.Err, kerr.TopicAuthorizationFailed) {
				denied = append(denied, byLeader[leader][i].Topic)
			}
		}
	}
	slices.Sort(denied)
	return denied
}

// Sizes returns the size of each partition's largest replica, if the source reports it.
func (s *Client) Sizes(ctx context.Context, partitions []Name) (sizes map[Name]int64, err error) {
	if len(partitions) == 0 {
		return nil, nil
	}
	limited, cancel := context.WithTimeout(ctx, 3*time.Second) // Confluent Cloud may not respond
	defer cancel()
	sizes = map[Name]int64{}
	for _, shard := range s.RequestSharded(limited, kmsg.NewPtrDescribeLogDirsRequest()) {
		resp, ok := shard.Resp.(*kmsg.DescribeLogDirsResponse)
		if err = cmp.Or(err, shard.Err); !ok || resp == nil {
			continue
		}
		if err = cmp.Or(err, kerr.ErrorForCode(resp.ErrorCode)); resp.Version < 3 && len(resp.Dirs) == 0 {
			err = kerr.ClusterAuthorizationFailed // these versions have no error code
		}
		for _, dir := range resp.Dirs {
			for _, t := range dir.Topics {
				for _, p := range t.Partitions {
					sizes[Name{t.Topic, p.Partition}] = max(sizes[Name{t.Topic, p.Partition}], p.Size)
				}
			}
		}
	}
	if err != nil {
		err = s.WhyFailed(ctx, kmsg.DescribeLogDirs, "DESCRIBE", err)
	}
	return sizes, err
}

// Byte positions that are the same in all message formats.
const (
	lengthAt = 8
	magicAt  = 16
)

// legacyMax limits the messages in a compressed message of format 0 or 1, in bytes.
const legacyMax = ResponseMax

// WholeBatches returns the complete batches of a response in format 2, and the number of messages
// that it has converted from older formats. If nothing was converted, the result is a slice of
// data.
func WholeBatches(codecs *record.Codecs, data []byte) (batches []byte, converted int, err error) {
	var buffer record.Buffer
	defer buffer.Release()
	batches = data[:0]
	for rest := data; ; {
		entry, err := nextEntry(rest)
		if entry == nil {
			return batches, converted, err
		}
		rest = rest[len(entry):]
		if entry[magicAt] < 2 {
			messages, err := readMessages(codecs, &buffer, entry)
			if err == nil {
				if converted == 0 {
					batches = batches[:len(batches):len(batches)] // the next append must not overwrite data
				}
				batches, err = appendMessages(codecs, batches, messages)
			}
			if converted += len(messages); err != nil {
				return nil, 0, fmt.Errorf("message at offset %d: %w", binary.BigEndian.Uint64(entry), err)
			}
		} else if b, _, err := record.Next(entry); err != nil || b.LastOffsetDelta() < 0 {
			return nil, 0, fmt.Errorf("invalid batch at offset %d: %v", binary.BigEndian.Uint64(entry), err)
		} else if converted == 0 {
			batches = data[:len(batches)+len(entry)]
		} else {
			batches = append(batches, entry...)
		}
	}
}

// nextEntry returns the first batch or message in data; nil if it is incomplete.
func nextEntry(data []byte) ([]byte, error) {
	if len(data) <= magicAt {
		return nil, nil
	}
	size := record.LogOverhead + int64(int32(binary.BigEndian.Uint32(data[lengthAt:])))
	switch {
	case size <= magicAt:
		return nil, fmt.Errorf("an entry of the log has the size %d", size)
	case size > int64(len(data)):
		return nil, nil
	}
	return data[:size], nil
}

// Attributes of a message.
const (
	codecMask     = 0x07
	logAppendTime = 0x08
)

func readMessage(entry []byte) (m kmsg.MessageV1, err error) {
	switch {
	case binary.BigEndian.Uint32(entry[record.LogOverhead:]) != crc32.ChecksumIEEE(entry[magicAt:]):
		return m, errors.New("wrong checksum")
	case entry[magicAt] == 1:
		err = m.ReadFrom(entry)
		return m, err
	}
	var old kmsg.MessageV0
	err = old.ReadFrom(entry)
	return kmsg.MessageV1{Offset: old.Offset, Attributes: old.Attributes & codecMask, Timestamp: record.NoTimestamp, Key: old.Key, Value: old.Value}, err
}

// readMessages decodes a message. For a compressed message it returns the inner messages, with the
// outer one's attributes. They are in buffer.
func readMessages(codecs *record.Codecs, buffer *record.Buffer, entry []byte) (all []kmsg.MessageV1, err error) {
	outer, err := readMessage(entry)
	if err != nil || outer.Attributes&codecMask == 0 {
		return []kmsg.MessageV1{outer}, err
	}
	codec := record.Codec(outer.Attributes & codecMask)
	if codec == record.LZ4 && outer.Magic == 0 {
		outer.Value = repairLZ4(outer.Value)
	}
	data, err := codecs.Unpack(buffer, codec, outer.Value, legacyMax)
	if err != nil {
		return nil, err
	}
	for len(data) > 0 {
		if entry, _ = nextEntry(data); entry == nil {
			return nil, errors.New("the compressed messages are incomplete")
		}
		m, err := readMessage(entry)
		if err != nil {
			return nil, err
		}
		if m.Attributes = outer.Attributes; outer.Attributes&logAppendTime != 0 {
			m.Timestamp = outer.Timestamp
		}
		all, data = append(all, m), data[len(entry):]
	}
	if len(all) == 0 {
		return nil, errors.New("the compressed message is empty")
	}
	if outer.Magic == 1 { // offsets are relative, and the outer one is that of the last message
		base := outer.Offset - all[len(all)-1].Offset
		for i := range all {
			all[i].Offset += base
		}
	}
	return all, nil
}

// repairLZ4 returns a frame with the right checksum of its header. In format 0, Kafka computes that
// checksum over the wrong bytes (KIP-57); the message's CRC covers the header, too.
func repairLZ4(frame []byte) []byte {
	const flagsAt, hasSize = 4, 0x08
	end := flagsAt + 2
	if len(frame) > flagsAt && frame[flagsAt]&hasSize != 0 {
		end += 8
	}
	if len(frame) <= end {
		return frame
	}
	frame = slices.Clone(frame)
	frame[end] = byte(xxh32(frame[flagsAt:end]) >> 8)
	return frame
}

// xxh32 is xxHash32 with seed 0, for fewer than 16 bytes.
func xxh32(b []byte) uint32 {
	const prime1, prime2, prime3, prime4, prime5 = 2654435761, 2246822519, 3266489917, 668265263, 374761393
	h := prime5 + uint32(len(b))
	for ; len(b) >= 4; b = b[4:] {
		h = bits.RotateLeft32(h+binary.LittleEndian.Uint32(b)*prime3, 17) * prime4
	}
	for _, c := range b {
		h = bits.RotateLeft32(h+uint32(c)*prime5, 11) * prime1
	}
	h = (h ^ h>>15) * prime2
	h = (h ^ h>>13) * prime3
	return h ^ h>>16
}

// appendMessages appends one batch for each run of consecutive offsets. The batches must not depend
// on where a response ends, because all leaders of the copy have to build the same ones.
func appendMessages(codecs *record.Codecs, dst []byte, messages []kmsg.MessageV1) (_ []byte, err error) {
	b := record.NewBuilder()
	for i, m := range messages {
		if b.Count() == 0 {
			b.BaseOffset, b.Codec = kafka.Offset(m.Offset), record.Codec(m.Attributes&codecMask)
			if m.Attributes&logAppendTime != 0 {
				b.TimestampType = record.LogAppendTime
			}
		}
		b.Add(m.Timestamp, m.Key, m.Value)
		if i+1 == len(messages) || messages[i+1].Offset != m.Offset+1 {
			if dst, err = b.AppendTo(dst, codecs); err != nil {
				return nil, err
			}
			b.Reset()
		}
	}
	return dst, nil
}
