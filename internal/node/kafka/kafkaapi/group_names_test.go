package kafkaapi

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

// A record with a longer name could not be replayed, and no group of its partition would load.
func TestNamesThatCannotBeStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, long := newGroupCluster(t, false), strings.Repeat("x", 1<<15)
		static, typed := joinRequest("g", ""), joinRequest("g", "")
		static.InstanceID, typed.ProtocolType = new(long[1:]), long
		for name, code := range map[string]int16{
			"group":         call[*kmsg.JoinGroupResponse](c, 9, joinRequest(long, "")).ErrorCode,
			"instance":      call[*kmsg.JoinGroupResponse](c, 9, static).ErrorCode,
			"protocol type": call[*kmsg.JoinGroupResponse](c, 9, typed).ErrorCode,
			"consumer":      call[*kmsg.ConsumerGroupHeartbeatResponse](c, 1, consumerHeartbeat("g", long, 0, "in")).ErrorCode,
		} {
			if code != kafka.ErrInvalidRequest.Code {
				t.Errorf("%s: %s", name, codeName(code))
			}
		}
	})
}
