package log

import (
	"chronik/internal/base/crc32c"
	"chronik/internal/base/record"
)

// crcFromHeader is the position in a batch at which the bytes covered by its CRC field begin.
const crcFromHeader = 21

// crcOfBatch returns the CRC of all bytes of a batch, whose CRC field must be valid. For a large
// batch, it avoids reading the records: it combines the CRC field with the CRC of the bytes that
// the field does not cover.
func crcOfBatch(b record.Batch) uint32 {
	if len(b) < 4096 {
		return crc32c.Sum(b)
	}
	return crc32c.Combine(crc32c.Sum(b[:crcFromHeader]), b.CRC(), int64(len(b)-crcFromHeader))
}
