package serde

import "chronik/internal/base/record"

// UnframeView is [Unframe] for a record in a batch.
func UnframeView(v *record.View, p Part) (Frame, bool) {
	var header []byte
	for name, value := range v.Headers() {
		if string(name) == p.Header() && value != nil {
			header = value
		}
	}
	if p == Key {
		return UnframeBytes(v.Key, header)
	}
	return UnframeBytes(v.Value, header)
}

// MaybeNumber reports whether the key or value could also be a plain 8-byte number, a common kind
// of key. Most such numbers begin with a zero byte, and so look like a schema ID followed by three
// bytes of payload. Readers decode such a frame only if its schema is in the subject of its topic.
func (f Frame) MaybeNumber() bool { return !f.inHeader && prefixBytes+len(f.Data) == 8 }

// Subject returns the subject that serializers use for this part of a topic's records by default.
func (p Part) Subject(topic string) string { return topic + "-" + p.String() }
