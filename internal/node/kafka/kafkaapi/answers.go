package kafkaapi

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
)

// Some answers are far larger than their requests: 90 KB of topic names ask for 9 MB of settings,
// which take ten times as much while they are built. Such a request estimates that memory from
// counts that the node has at hand, and waits for it before it builds anything.

// Lane is a queue in which requests wait for the memory of their answers.
type Lane uint8

// The lanes. Producers and consumers have their own, so that they never wait for a tool.
const (
	NoLane     Lane = iota // the size of the answer follows from that of the request
	ClientLane             // what producers and consumers ask
	ToolLane               // what consoles, exporters and operators ask
	Lanes
)

// LaneOf returns the lane of an API.
func LaneOf(key int16) Lane {
	if k := lookup(key); k != nil {
		return k.lane
	}
	return NoLane
}

// smallAnswer is the estimate, in bytes, up to which a request does not wait.
const smallAnswer = 256 << 10

// The memory for one item of an answer, in bytes: its message, and its encoding in a growing
// buffer.
const (
	rowBytes      = 300 // a partition, a setting, or a name with a few numbers
	entityBytes   = 500 // a topic, an ACL, a quota, a user or a transaction
	synonymsBytes = 250 // the synonyms of a setting
	docBytes      = 600 // its documentation
	// stateCopies is the memory for an answer that describes a coordinator's state, as a multiple
	// of that state.
	stateCopies = 4
)

// reserve waits for the memory of an answer. It must run in the reply, at most once. After false,
// the client is gone, and the server discards the response.
func (r *Request) reserve(bytes int64) bool {
	return bytes <= smallAnswer || r.Reserve == nil || r.Reserve(bytes)
}

// in returns a row whose handler calls [Request.reserve] itself.
func (k Key) in(lane Lane) Key {
	k.lane = lane
	return k
}

// sized returns a row whose handler runs only when there is memory for its answer. For a large
// answer, the whole handler thus runs in the reply, after those of the connection's earlier
// requests.
func (k Key) sized(lane Lane, estimate func(*Handlers, kmsg.Request) int64) Key {
	handle := k.handle
	k.handle = func(h *Handlers, ctx context.Context, r *Request) Reply {
		bytes := estimate(h, r.Body)
		if bytes <= smallAnswer || r.Reserve == nil {
			return handle(h, ctx, r)
		}
		return func(ctx context.Context) Response {
			if !r.reserve(bytes) {
				return Response{Message: r.Body.ResponseKind()}
			}
			return handle(h, ctx, r)(ctx)
		}
	}
	return k.in(lane)
}

func configsBytes(_ *Handlers, body kmsg.Request) int64 {
	req := body.(*kmsg.DescribeConfigsRequest)
	each := int64(rowBytes)
	if req.IncludeSynonyms {
		each += synonymsBytes
	}
	if req.IncludeDocumentation {
		each += docBytes
	}
	var settings int64
	for i := range req.Resources {
		resource := &req.Resources[i]
		keys := len(config.TopicKeys()) // no other resource but a broker has more
		if resource.ResourceType == kmsg.ConfigResourceTypeBroker {
			keys = len(config.BrokerKeys())
		}
		if len(resource.ConfigNames) > 0 {
			keys = min(keys, len(resource.ConfigNames))
		}
		settings += int64(keys)
	}
	return settings * each
}

func configResourcesBytes(h *Handlers, _ kmsg.Request) int64 {
	return int64(h.Store.Image().TopicCount()) * rowBytes
}

func logDirsBytes(h *Handlers, _ kmsg.Request) int64 {
	return int64(h.Store.Image().PartitionCount()) * rowBytes
}

func aclsBytes(h *Handlers, body kmsg.Request) int64 {
	filters := 1
	if req, ok := body.(*kmsg.DeleteACLsRequest); ok {
		filters = len(req.Filters)
	}
	return int64(filters) * int64(h.Store.Image().ACLs().Len()) * entityBytes
}

func quotasBytes(h *Handlers, _ kmsg.Request) int64 {
	return int64(h.Store.Image().Quotas().Len()) * entityBytes
}

func usersBytes(h *Handlers, _ kmsg.Request) int64 {
	return int64(h.Store.Image().ScramCredentialCount()) * entityBytes
}

func producersBytes(h *Handlers, _ kmsg.Request) int64 { return h.Producers.Used() * stateCopies }

func groupListBytes(h *Handlers, _ kmsg.Request) int64 { return h.Groups.Budget().Items() * rowBytes }

func transactionListBytes(h *Handlers, _ kmsg.Request) int64 {
	return h.Txns.Budget().Items() * entityBytes
}

func transactionsBytes(h *Handlers, body kmsg.Request) int64 {
	ids := body.(*kmsg.DescribeTransactionsRequest).TransactionalIDs
	return int64(len(ids)) * h.Txns.Budget().Average() * stateCopies
}

// groupsBytes is for the requests that describe the groups that they name.
func groupsBytes(h *Handlers, body kmsg.Request) (bytes int64) {
	var ids []string
	switch req := body.(type) {
	case *kmsg.DescribeGroupsRequest:
		ids = req.Groups
	case *kmsg.ConsumerGroupDescribeRequest:
		ids = req.Groups
	case *kmsg.StreamsGroupDescribeRequest:
		ids = req.Groups
	case *kmsg.ShareGroupDescribeRequest:
		ids = req.GroupIDs
	case *kmsg.DescribeShareGroupOffsetsRequest:
		for i := range req.Groups {
			ids = append(ids, req.Groups[i].GroupID)
		}
	}
	for _, id := range ids {
		bytes += h.Groups.SizeOf(id) * stateCopies
	}
	return bytes
}

func offsetsBytes(h *Handlers, body kmsg.Request) (bytes int64) {
	for _, g := range requestedGroups(body.(*kmsg.OffsetFetchRequest)) {
		if g.Topics == nil {
			bytes += h.Groups.SizeOf(g.Group) * stateCopies
		}
		for i := range g.Topics {
			bytes += int64(len(g.Topics[i].Partitions)) * rowBytes
		}
	}
	return bytes
}

// metadataBytes is for a Metadata response with all topics, or with those of some names.
func (h *Handlers) metadataBytes(all bool, names []string) int64 {
	img := h.Store.Image()
	topics, partitions := len(names), 0
	if all {
		topics, partitions = img.TopicCount(), img.PartitionCount()
	}
	for _, name := range names {
		if t := img.Topic(name); t != nil {
			partitions += t.Partitions.Len()
		}
	}
	return int64(topics)*entityBytes + int64(partitions)*rowBytes
}
