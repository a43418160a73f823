package admin

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/test/oracle/pair"
)

// security sends requests for access control and authentication, which neither server has
// configured.
func security(s *pair.Side) {
	versions(1, 3, func(v int16) {
		describe := kmsg.NewPtrDescribeACLsRequest()
		describe.ResourceType, describe.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
		describe.Operation, describe.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
		pair.Call[*kmsg.DescribeACLsResponse](s, v, describe)

		create := kmsg.NewPtrCreateACLsRequest()
		c := kmsg.NewCreateACLsRequestCreation()
		c.ResourceType, c.ResourceName, c.Principal, c.Host = kmsg.ACLResourceTypeTopic, "t", "User:a", "*"
		c.ResourcePatternType, c.Operation, c.PermissionType = kmsg.ACLResourcePatternTypeLiteral, kmsg.ACLOperationRead, kmsg.ACLPermissionTypeAllow
		create.Creations = append(create.Creations, c, c)
		pair.Call[*kmsg.CreateACLsResponse](s, v, create)

		remove := kmsg.NewPtrDeleteACLsRequest()
		f := kmsg.NewDeleteACLsRequestFilter()
		f.ResourceType, f.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
		f.Operation, f.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
		remove.Filters = append(remove.Filters, f, f)
		pair.Call[*kmsg.DeleteACLsResponse](s, v, remove)
	})
	for _, mechanism := range []string{"PLAIN", "SCRAM-SHA-256", ""} {
		versions(0, 1, func(v int16) {
			req := kmsg.NewPtrSASLHandshakeRequest()
			req.Mechanism = mechanism
			pair.Call[*kmsg.SASLHandshakeResponse](s, v, req)
		})
	}
	versions(0, 2, func(v int16) {
		req := kmsg.NewPtrSASLAuthenticateRequest()
		req.SASLAuthBytes = []byte("\x00user\x00password")
		pair.Call[*kmsg.SASLAuthenticateResponse](s, v, req)
	})
}
