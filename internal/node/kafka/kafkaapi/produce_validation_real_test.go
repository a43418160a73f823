//go:build integration

package kafkaapi

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
)

// A topic without validation does not touch the validator, and validation allocates nothing for
// records.
func TestValidationAllocations(t *testing.T) {
	c := newData(t)
	allocations := func(topic *metadata.Topic, codec record.Codec, records int) float64 {
		return testing.AllocsPerRun(20, c.sender(topic, codec, withPrefix(1), records, 10))
	}
	plain := c.create("plain", 1)
	if allocations(plain, record.None, 1); c.Validator != nil {
		t.Fatal("the test needs handlers without a validator")
	}
	c.withStrings()
	for _, check := range []string{"true", "payload"} {
		topic := c.create("orders", 1, validateValues, check)
		for _, codec := range []record.Codec{record.None, record.LZ4} {
			// The slack is for other goroutines, and for pools, which the race detector empties.
			if got, base := allocations(topic, codec, 1000), allocations(plain, codec, 1000); got > base+20 {
				t.Errorf("%s, %s: %v allocations for 1000 records, and %v without validation", check, codec, got, base)
			}
		}
		req := kmsg.NewPtrDeleteTopicsRequest()
		req.TimeoutMillis, req.TopicNames = 10_000, []string{"orders"}
		c.wantCode("delete", call[*kmsg.DeleteTopicsResponse](c.cluster, 4, req).Topics[0].ErrorCode, nil)
	}
}
