package queue

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/deadletter"
)

type digest [16]byte

// seen recognizes letters that were written twice. The position of a record is not enough: a log
// that has lost its end uses offsets again. It maps what a letter says to the digest of its copy,
// which is zero without one.
type seen map[digest]digest

// add reports whether the letter is new.
func (s seen) add(l *letter) bool {
	// Deliveries and cause are stored before a letter is written, so a repetition has the same.
	key := digestOf(fmt.Appendf(nil, "%q %d %d %q %d %q",
		cmp.Or(l.TopicID, l.Topic), l.Partition, l.Offset, l.Timestamp, l.Deliveries, l.Cause))
	var content digest
	if l.Copy == deadletter.Full {
		content = contentOf(l.record)
	}
	first, known := s[key]
	if known && first != content && first != (digest{}) && content != (digest{}) {
		key = digestOf(key[:], content[:])
		_, known = s[key]
	}
	if !known {
		s[key] = content
	}
	return !known
}

func contentOf(r *kgo.Record) digest {
	parts := [][]byte{r.Key, r.Value}
	for _, h := range r.Headers {
		parts = append(parts, []byte(h.Key), h.Value)
	}
	return digestOf(parts...)
}

func digestOf(parts ...[]byte) digest {
	h := sha256.New()
	var buf [sha256.Size]byte
	for _, p := range parts {
		h.Write(binary.AppendUvarint(buf[:0], uint64(len(p))))
		h.Write(p)
	}
	return digest(h.Sum(buf[:0]))
}
