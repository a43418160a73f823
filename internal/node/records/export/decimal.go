package export

import (
	"cmp"
	"encoding/json"
	"regexp"
	"strings"
	"sync"

	"chronik/internal/coord/schemas/protobuf"
)

// protobufDecimal matches a confluent.type.Decimal in Protobuf's JSON mapping.
var protobufDecimal = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\{"value":"[A-Za-z0-9+/=]*","precision":\d+,"scale":-?\d+\}`)
})

// WithDecimals replaces the decimals of Protobuf in the JSON of a column by their numbers.
func WithDecimals(value string) string {
	if !strings.Contains(value, `"precision":`) {
		return value
	}
	return protobufDecimal().ReplaceAllStringFunc(value, func(object string) string {
		var fields struct {
			Value []byte
			Scale int64
		}
		if json.Unmarshal([]byte(object), &fields) != nil {
			return object
		}
		return cmp.Or(protobuf.DecimalText(fields.Value, fields.Scale), object)
	})
}
