package protobuf

import (
	"encoding/base64"
	"fmt"
	"math/big"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	decimalName = "confluent.type.Decimal"
	// decimalMax limits the bytes and the scale of a decimal whose number is written. Queries
	// compare no longer numbers.
	decimalMax = 128
)

// DecimalText returns the JSON number for the value and the scale of a confluent.type.Decimal; ""
// if it is too long.
func DecimalText(value []byte, scale int64) string {
	if len(value) > decimalMax || max(scale, -scale) > decimalMax {
		return ""
	}
	unscaled := new(big.Int).SetBytes(value)
	if len(value) > 0 && value[0] >= 0x80 { // two's complement
		unscaled.Sub(unscaled, new(big.Int).Lsh(big.NewInt(1), uint(8*len(value))))
	}
	power := new(big.Int).Exp(big.NewInt(10), big.NewInt(max(scale, -scale)), nil)
	if scale <= 0 {
		return unscaled.Mul(unscaled, power).String()
	}
	return new(big.Rat).SetFrac(unscaled, power).FloatString(int(scale))
}

// DecimalJSON is the inverse of DecimalText: it returns the JSON of a confluent.type.Decimal for a
// number. The scale is the declared one if the number fits it, and otherwise that of its digits.
func DecimalJSON(number string, declared int) (object string, ok bool) {
	digits, exponent, scientific := strings.Cut(strings.ToLower(number), "e")
	whole, fraction, _ := strings.Cut(digits, ".")
	if declared > 0 {
		fraction = strings.TrimRight(fraction, "0")
	}
	scale := len(fraction)
	if scientific {
		shift, err := strconv.ParseInt(exponent, 10, 16)
		if err != nil {
			return "", false
		}
		scale -= int(shift)
	}
	padding := max(0, declared-scale, -scale)
	if len(number) > decimalMax || padding > decimalMax || !strings.ContainsAny(digits, "0123456789") {
		return "", false
	}
	unscaled, ok := new(big.Int).SetString(whole+fraction+strings.Repeat("0", padding), 10)
	if !ok {
		return "", false
	}
	precision := len(strings.TrimPrefix(unscaled.String(), "-"))
	value := base64.StdEncoding.EncodeToString(twosComplement(unscaled))
	return fmt.Sprintf(`{"value":%q,"precision":%d,"scale":%d}`, value, precision, scale+padding), true
}

// twosComplement returns the shortest big-endian form of an integer, as Java's BigInteger does.
func twosComplement(n *big.Int) []byte {
	if n.Sign() >= 0 {
		return n.FillBytes(make([]byte, n.BitLen()/8+1))
	}
	b := twosComplement(new(big.Int).Not(n))
	for i := range b {
		b[i] = ^b[i]
	}
	return b
}

// DecimalOptions returns the precision and the scale that the options of a field declare; 0 for
// what they lack.
func DecimalOptions(f protoreflect.FieldDescriptor) (precision, scale int) {
	options, _ := proto.Marshal(f.Options()) // compiled options always encode
	for _, meta := range submessages(options, fieldMeta) {
		for _, entry := range submessages(meta, 2) {
			key, value := submessages(entry, 1), submessages(entry, 2)
			if len(key) != 1 || len(value) != 1 {
				continue
			}
			switch n, _ := strconv.Atoi(string(value[0])); string(key[0]) {
			case "precision":
				precision = n
			case "scale":
				scale = n
			}
		}
	}
	return precision, scale
}

// fieldMeta is the number of the option confluent.field_meta. Its field params is a map with the
// number 2.
const fieldMeta = 1088

// submessages returns the contents of the length-delimited fields with that number. It is needed
// because the options of a descriptor arrive undecoded.
func submessages(b []byte, number protowire.Number) [][]byte {
	var all [][]byte
	for len(b) > 0 {
		field, typ, n := protowire.ConsumeTag(b)
		if n < 0 {
			break
		}
		size := protowire.ConsumeFieldValue(field, typ, b[n:])
		if size < 0 {
			break
		}
		if field == number && typ == protowire.BytesType {
			content, _ := protowire.ConsumeBytes(b[n:])
			all = append(all, content)
		}
		b = b[n+size:]
	}
	return all
}
