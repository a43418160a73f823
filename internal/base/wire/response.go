package wire

import (
	"encoding/binary"
	"os"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/chunk"
	"chronik/internal/base/vfs"
)

// BeginResponse appends four bytes for the length of the frame, which EndResponse sets, and the
// response header. ApiVersions always has header version 0, so that all clients can read it
// (KIP-511).
func BeginResponse(dst []byte, key, version int16, correlationID int32) []byte {
	dst = append(dst, 0, 0, 0, 0)
	dst = binary.BigEndian.AppendUint32(dst, uint32(correlationID))
	if key != apiVersionsKey && Flexible(key, version) {
		dst = append(dst, 0)
	}
	return dst
}

// EndResponse sets the length of the response that starts at buf[start]. more is the length of the
// parts that follow and are not in buf, in bytes.
func EndResponse(buf []byte, start int, more int64) {
	binary.BigEndian.PutUint32(buf[start:], uint32(int64(len(buf)-start-4)+more))
}

// Payload is an encoded response body that is written without copying it.
type Payload struct {
	Parts []Part
	// Release is called once the payload is written or dropped; it may be nil.
	Release func()
}

// Part is a part of a Payload: bytes, or the section of a file.
type Part struct {
	Bytes []byte // the content, if File is nil
	File  *os.File
	Off   int64 // start of the section in File, in bytes
	Len   int64 // length of the section, in bytes
	// Lender is set if the section may not be in File yet. Only it may then be read.
	Lender chunk.Lender
}

// Section returns the part for a range of a file. Its File is nil if the range can only be copied.
func Section(file vfs.File, offset, length int64) Part {
	lender, lends := file.(chunk.Lender)
	if lends {
		file = lender.Under()
	}
	return Part{File: file.OSFile(), Lender: lender, Off: offset, Len: length}
}

// ReadAt reads from the file of a section.
func (p *Part) ReadAt(b []byte, offset int64) (int, error) {
	if p.Lender != nil {
		return p.Lender.ReadAt(b, offset)
	}
	return p.File.ReadAt(b, offset)
}

// Size returns the length of the payload in bytes.
func (p *Payload) Size() int64 {
	var n int64
	for i := range p.Parts {
		if p.Parts[i].File == nil {
			n += int64(len(p.Parts[i].Bytes))
		} else {
			n += p.Parts[i].Len
		}
	}
	return n
}

// AppendProduceResponse is a faster r.AppendTo for responses without error details.
func AppendProduceResponse(dst []byte, r *kmsg.ProduceResponse) []byte {
	version := r.Version
	if version < 3 || version > 13 || len(r.Brokers) > 0 || r.UnknownTags.Len() > 0 {
		return Append(dst, r)
	}
	start, flexible := len(dst), version >= 9
	dst = appendArrayLen(dst, flexible, len(r.Topics))
	for i := range r.Topics {
		t := &r.Topics[i]
		switch {
		case version >= 13:
			dst = append(dst, t.TopicID[:]...)
		case flexible:
			dst = binary.AppendUvarint(dst, uint64(len(t.Topic)+1))
			dst = append(dst, t.Topic...)
		default:
			dst = binary.BigEndian.AppendUint16(dst, uint16(len(t.Topic)))
			dst = append(dst, t.Topic...)
		}
		dst = appendArrayLen(dst, flexible, len(t.Partitions))
		for j := range t.Partitions {
			p := &t.Partitions[j]
			if !plainProduced(p) {
				return Append(dst[:start], r)
			}
			dst = appendProduced(dst, version, p)
		}
		if flexible {
			dst = append(dst, 0) // no tags
		}
	}
	dst = binary.BigEndian.AppendUint32(dst, uint32(r.ThrottleMillis))
	if flexible {
		dst = append(dst, 0)
	}
	return dst
}

// plainProduced reports whether appendProduced can encode a partition.
func plainProduced(p *kmsg.ProduceResponseTopicPartition) bool {
	l := &p.CurrentLeader
	return len(p.ErrorRecords) == 0 && p.ErrorMessage == nil && p.UnknownTags.Len() == 0 &&
		l.LeaderID == -1 && l.LeaderEpoch == -1 && l.UnknownTags.Len() == 0
}

func appendProduced(dst []byte, version int16, p *kmsg.ProduceResponseTopicPartition) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(p.Partition))
	dst = binary.BigEndian.AppendUint16(dst, uint16(p.ErrorCode))
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.BaseOffset))
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.LogAppendTime))
	if version >= 5 {
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.LogStartOffset))
	}
	switch {
	case version >= 9:
		dst = append(dst, 1, 0, 0) // no record errors, no error message, no tags
	case version == 8:
		dst = append(dst, 0, 0, 0, 0, 0xff, 0xff)
	}
	return dst
}

func appendArrayLen(dst []byte, flexible bool, n int) []byte {
	if flexible {
		return binary.AppendUvarint(dst, uint64(n+1))
	}
	return binary.BigEndian.AppendUint32(dst, uint32(n))
}
