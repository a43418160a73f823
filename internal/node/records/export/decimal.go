package export

import (
	"bytes"
	"cmp"
	"encoding/json"
	"regexp"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"

	"chronik/internal/coord/schemas/protobuf"
)

// protobufDecimal matches a confluent.type.Decimal in Protobuf's JSON mapping.
var protobufDecimal = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\{"value":"[A-Za-z0-9+/=]*","precision":\d+,"scale":-?\d+\}`)
})

func mayHaveDecimal(value string) bool { return strings.Contains(value, `"precision":`) }

// WithDecimals replaces the decimals of Protobuf in the JSON of a column by their numbers. data
// is the key or value that the JSON was decoded from.
//
// The JSON does not prove a decimal: in a user's own type, "value":"1250" is no base64. Only a real
// decimal has the bytes that the base64 stands for in data.
func WithDecimals(value string, data []byte) string {
	if !mayHaveDecimal(value) {
		return value
	}
	return protobufDecimal().ReplaceAllStringFunc(value, func(object string) string {
		var fields struct {
			Value []byte
			Scale int64
		}
		if json.Unmarshal([]byte(object), &fields) != nil || !hasFirstField(data, fields.Value) {
			return object
		}
		return cmp.Or(protobuf.DecimalText(fields.Value, fields.Scale), object)
	})
}

// hasFirstField reports whether data may have a Protobuf field with the number 1 and that content.
func hasFirstField(data, content []byte) bool {
	field := protowire.AppendBytes(protowire.AppendTag(nil, 1, protowire.BytesType), content)
	return len(content) == 0 || bytes.Contains(data, field) // an empty field is not encoded
}
