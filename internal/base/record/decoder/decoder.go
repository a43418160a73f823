package decoder

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Name says how to read a key or value. Numbers are big-endian.
type Name string

// The decoders. For Auto and Registry, the caller decodes bytes that have a schema.
const (
	Auto     Name = "auto"     // like Registry for bytes with a schema; otherwise the result of Guess
	Registry Name = "registry" // JSON if the bytes name a schema; otherwise the bytes unchanged
	Text     Name = "text"     // the bytes as they are
	Hex      Name = "hex"
	Int16    Name = "int16"
	Int32    Name = "int32"
	Int64    Name = "int64"
	Uint32   Name = "uint32"
	Uint64   Name = "uint64"
	Float32  Name = "float32"
	Float64  Name = "float64"
	UUID     Name = "uuid" // 16 raw bytes; Java's UUID serializer writes text, so use Text for it
)

// Fixed lists the decoders of values with a fixed size, and All lists every decoder.
var (
	Fixed = []Name{Int16, Int32, Int64, Uint32, Uint64, Float32, Float64, UUID}
	All   = append([]Name{Auto, Registry, Text, Hex}, Fixed...)
)

var sizes = map[Name]int{Int16: 2, Int32: 4, Int64: 8, Uint32: 4, Uint64: 8, Float32: 4, Float64: 8, UUID: 16}

// Size returns the input size that a decoder requires, in bytes; 0 if any size will do.
func (n Name) Size() int { return sizes[n] }

// UsesSchemas reports whether a decoder shows the JSON of bytes that have a schema.
func (n Name) UsesSchemas() bool { return n == "" || n == Auto || n == Registry }

// Parse returns the decoder with a name.
func Parse(name string) (Name, error) {
	if !slices.Contains(All, Name(name)) {
		return "", fmt.Errorf("want one of %s", strings.Trim(fmt.Sprint(All), "[]"))
	}
	return Name(name), nil
}

// Check returns an error if a decoder cannot read that many bytes.
func (n Name) Check(size int) error {
	if want := n.Size(); want != 0 && size != want {
		return fmt.Errorf("%s needs %d bytes, not %d", n, want, size)
	}
	return nil
}

// Guess returns the likely decoder for bytes that are not text and have no schema ID; "" if none is
// likely. Any 8 bytes are a valid number, so it accepts only common magnitudes: counters, IDs and
// timestamps up to nanoseconds, and floats from 1e-9 to 1e15. A UUID needs a valid version.
func Guess(data []byte) Name {
	switch len(data) {
	case 4:
		if n := int32(binary.BigEndian.Uint32(data)); n >= -1<<16 && n < 1<<29 {
			return Int32
		}
	case 8:
		bits := binary.BigEndian.Uint64(data)
		if n := int64(bits); n >= -1<<48 && n < 1<<61 {
			return Int64
		}
		if f := math.Abs(math.Float64frombits(bits)); f >= 1e-9 && f <= 1e15 {
			return Float64
		}
	case 16:
		if version := data[6] >> 4; version >= 1 && version <= 8 && data[8]>>6 == 2 {
			return UUID
		}
	}
	return ""
}

// Append decodes data, which must have passed [Name.Check], and appends the resulting text to dst.
func (n Name) Append(dst, data []byte) []byte {
	switch n {
	case Hex:
		return hex.AppendEncode(dst, data)
	case Int16:
		return strconv.AppendInt(dst, int64(int16(binary.BigEndian.Uint16(data))), 10)
	case Int32:
		return strconv.AppendInt(dst, int64(int32(binary.BigEndian.Uint32(data))), 10)
	case Int64:
		return strconv.AppendInt(dst, int64(binary.BigEndian.Uint64(data)), 10)
	case Uint32:
		return strconv.AppendUint(dst, uint64(binary.BigEndian.Uint32(data)), 10)
	case Uint64:
		return strconv.AppendUint(dst, binary.BigEndian.Uint64(data), 10)
	case Float32:
		return appendFloat(dst, float64(math.Float32frombits(binary.BigEndian.Uint32(data))), 32)
	case Float64:
		return appendFloat(dst, math.Float64frombits(binary.BigEndian.Uint64(data)), 64)
	case UUID:
		for _, size := range []int{4, 2, 2, 2} {
			dst, data = append(hex.AppendEncode(dst, data[:size]), '-'), data[size:]
		}
		return hex.AppendEncode(dst, data)
	}
	return append(dst, data...)
}

func appendFloat(dst []byte, f float64, bits int) []byte {
	if size := math.Abs(f); size >= 1e-6 && size < 1e21 {
		return strconv.AppendFloat(dst, f, 'f', -1, bits)
	}
	return strconv.AppendFloat(dst, f, 'g', -1, bits)
}

// AppendJSON appends text, a result of Append for Hex or one of Fixed, as JSON: as a number if it
// is one, and otherwise as a string. NaN and infinity become strings, because JSON has no numbers
// for them.
func (n Name) AppendJSON(dst, text []byte) []byte {
	if n == Hex || n == UUID || bytes.ContainsAny(text, "NI") {
		return append(append(append(dst, '"'), text...), '"')
	}
	return append(dst, text...)
}

// Encode is the inverse of Append, for one of Fixed.
func (n Name) Encode(text string) ([]byte, error) {
	var bits uint64
	var err error
	switch size := n.Size(); n {
	case Int16, Int32, Int64:
		var signed int64
		signed, err = strconv.ParseInt(text, 10, 8*size)
		bits = uint64(signed)
	case Uint32, Uint64:
		bits, err = strconv.ParseUint(text, 10, 8*size)
	case Float32, Float64:
		var f float64
		f, err = strconv.ParseFloat(text, 8*size)
		if bits = math.Float64bits(f); n == Float32 {
			bits = uint64(math.Float32bits(float32(f)))
		}
	case UUID:
		data, err := hex.DecodeString(strings.ReplaceAll(text, "-", ""))
		if err != nil || len(data) != size {
			return nil, errors.New("want a UUID such as 123e4567-e89b-42d3-a456-426614174000")
		}
		return data, nil
	default:
		return nil, fmt.Errorf("%q has no fixed size", n)
	}
	if err != nil {
		return nil, fmt.Errorf("%.40q is not a number of the type %s", text, n)
	}
	return binary.BigEndian.AppendUint64(nil, bits)[8-n.Size():], nil
}
