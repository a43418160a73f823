package kafkaapi

import (
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// ACL and SASL requests get the same responses as from Apache Kafka without an authorizer and
// authentication.
func TestSecurityIsDisabled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		every(c, 29, func(v int16) {
			if r := call[*kmsg.DescribeACLsResponse](c, v, kmsg.NewPtrDescribeACLsRequest()); r.ErrorCode != 54 || r.ErrorMessage == nil || len(r.Resources) != 0 {
				t.Errorf("DescribeAcls v%d: %+v", v, r)
			}
		})
		every(c, 30, func(v int16) {
			req := kmsg.NewPtrCreateACLsRequest()
			req.Creations = make([]kmsg.CreateACLsRequestCreation, 2)
			if r := call[*kmsg.CreateACLsResponse](c, v, req); len(r.Results) != 2 || r.Results[0].ErrorCode != 54 || r.Results[1].ErrorCode != 54 {
				t.Errorf("CreateAcls v%d: %+v", v, r)
			}
		})
		every(c, 31, func(v int16) {
			req := kmsg.NewPtrDeleteACLsRequest()
			req.Filters = make([]kmsg.DeleteACLsRequestFilter, 2)
			if r := call[*kmsg.DeleteACLsResponse](c, v, req); len(r.Results) != 2 || r.Results[0].ErrorCode != 54 || r.Results[1].ErrorCode != 54 {
				t.Errorf("DeleteAcls v%d: %+v", v, r)
			}
		})
		every(c, 17, func(v int16) {
			if r := call[*kmsg.SASLHandshakeResponse](c, v, kmsg.NewPtrSASLHandshakeRequest()); r.ErrorCode != 34 || len(r.SupportedMechanisms) != 0 {
				t.Errorf("SaslHandshake v%d: %+v", v, r)
			}
		})
		every(c, 36, func(v int16) {
			if r := call[*kmsg.SASLAuthenticateResponse](c, v, kmsg.NewPtrSASLAuthenticateRequest()); r.ErrorCode != 34 || r.ErrorMessage == nil {
				t.Errorf("SaslAuthenticate v%d: %+v", v, r)
			}
		})
	})
}
