package kafkaapi

import (
	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
)

// NewestVersion returns the newest version of an API; -1 for an unknown key.
func NewestVersion(key int16) int16 {
	if k := lookup(key); k != nil {
		return k.MaxVersion
	}
	return -1
}

// CheckAccess returns an error if the client may not run an operation on a resource. It is for
// callers that need a permission check without a Kafka request.
func (h *Handlers) CheckAccess(conn *Conn, o acl.Operation, resource acl.Resource, name string) error {
	may := h.access(conn)
	return may.check(o, resource, name)
}

// CheckStopped returns an error if the broker is live. A live broker cannot be unregistered,
// because it would register again.
func (h *Handlers) CheckStopped(id kafka.BrokerID) error {
	if b := h.Store.Image().Broker(id); b != nil && !b.Fenced {
		return kafka.ErrInvalidRequest.With("broker %d is live: stop it first", id)
	}
	return nil
}

// MaySeeAnything reports whether the client may describe at least one topic, group or
// transactional ID, or its configuration, whether or not it exists.
func (h *Handlers) MaySeeAnything(conn *Conn) bool {
	a := h.access(conn)
	if a.by == nil {
		return true
	}
	for _, resource := range []acl.Resource{acl.Topic, acl.Group, acl.TransactionalID} {
		for _, o := range [...]acl.Operation{
			acl.Read, acl.Write, acl.Describe, acl.Alter, acl.Delete, acl.DescribeConfigs, acl.AlterConfigs,
		} {
			if a.by.AllowsAny(a.acls, acl.Request{Principal: a.principal, Host: a.host, Operation: o, Resource: resource}) {
				return true
			}
		}
	}
	return false
}
