package peer

import (
	"encoding/json"

	"google.golang.org/protobuf/proto"
)

// Codec is the encoding of a request or response. Decode owns its argument.
type Codec[T any] struct {
	Encode func(T) ([]byte, error)
	Decode func([]byte) (T, error)
}

// None is a request or response without content.
type None struct{}

// Empty is the encoding of None. It ignores the content that a later release may send.
var Empty = Binary(func(None) []byte { return nil }, func([]byte) (None, error) { return None{}, nil })

// Raw passes bytes unchanged, for a response whose type depends on the request.
var Raw = Binary(func(b []byte) []byte { return b }, func(b []byte) ([]byte, error) { return b, nil })

// Binary returns an encoding that is written by hand.
func Binary[T any](encode func(T) []byte, decode func([]byte) (T, error)) Codec[T] {
	return Codec[T]{Encode: func(v T) ([]byte, error) { return encode(v), nil }, Decode: decode}
}

// JSON returns the encoding of a T as JSON.
func JSON[T any]() Codec[*T] {
	return Codec[*T]{
		Encode: func(v *T) ([]byte, error) { return json.Marshal(v) },
		Decode: func(b []byte) (*T, error) {
			v := new(T)
			return v, json.Unmarshal(b, v)
		},
	}
}

// Proto returns the encoding of a Protobuf message.
func Proto[T any, P interface {
	*T
	proto.Message
}]() Codec[P] {
	return Codec[P]{
		Encode: func(m P) ([]byte, error) { return proto.Marshal(m) },
		Decode: func(b []byte) (P, error) {
			m := P(new(T))
			return m, proto.Unmarshal(b, m)
		},
	}
}

// Kafka returns the encoding of a request or response of package kmsg, without a header. The
// version is not sent, so a method must keep its version forever.
func Kafka[T any, P interface {
	*T
	SetVersion(int16)
	AppendTo([]byte) []byte
	ReadFrom([]byte) error
}](version int16) Codec[P] {
	encode := func(m P) []byte {
		versioned := *m
		P(&versioned).SetVersion(version)
		return P(&versioned).AppendTo(nil)
	}
	return Binary(encode, func(b []byte) (P, error) {
		m := P(new(T))
		m.SetVersion(version)
		return m, m.ReadFrom(b)
	})
}
