package decoder

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"testing"
)

func TestDecoders(t *testing.T) {
	for _, tc := range []struct {
		name        Name
		bytes, text string
		guess       Name
	}{
		{Int16, "fffe", "-2", ""},
		{Int32, "00001267", "4711", Int32},
		{Int32, "ffffffff", "-1", Int32},
		{Uint32, "deadbeef", "3735928559", ""},
		{Int64, "0020000000000001", "9007199254740993", Int64},
		{Int64, "8000000000000000", "-9223372036854775808", ""},
		{Uint64, "ffffffffffffffff", "18446744073709551615", Int64},
		{Float32, "3dcccccd", "0.1", ""},
		{Float64, "4132d68780000000", "1234567.5", Float64},
		{Float64, "7ff0000000000000", "+Inf", ""},
		{UUID, "123e4567e89b42d3a456426614174000", "123e4567-e89b-42d3-a456-426614174000", UUID},
		{UUID, "d41d8cd98f00b204e9800998ecf8427e", "d41d8cd9-8f00-b204-e980-0998ecf8427e", ""}, // a hash
	} {
		data, _ := hex.DecodeString(tc.bytes)
		text := tc.name.Append(nil, data)
		if string(text) != tc.text || Guess(data) != tc.guess || !json.Valid(tc.name.AppendJSON(nil, text)) {
			t.Errorf("%s of %s: %s, and the guess %q", tc.name, tc.bytes, text, Guess(data))
		}
		if back, err := tc.name.Encode(tc.text); err != nil || !bytes.Equal(back, data) {
			t.Errorf("%s of %s: %x, %v", tc.name, tc.text, back, err)
		}
		if tc.name.Check(len(data)) != nil || tc.name.Check(len(data)+1) == nil {
			t.Errorf("%s takes the wrong size", tc.name)
		}
	}
	for name, text := range map[Name]string{Int16: "32768", Uint64: "-1", Float32: "1e39", UUID: "12", Int64: "1.5", "bytes": "1"} {
		if data, err := name.Encode(text); err == nil {
			t.Errorf("%s of %s: %x", name, text, data)
		}
	}
}
