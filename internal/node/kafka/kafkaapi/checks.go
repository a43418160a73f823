package kafkaapi

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
)

// This file has the dry runs of requests that have none in Kafka. Like CheckDeletions, each has the
// change in the field checkTag and not where the request would have it, so an earlier release
// changes nothing.

// tagged returns the content of a tagged field.
func tagged(tags *kmsg.Tags, tag uint32) (content []byte, ok bool) {
	tags.Each(func(t uint32, value []byte) {
		if t == tag {
			content, ok = value, true
		}
	})
	return content, ok
}

// CheckAppend returns a request for the leader of a partition. The response has what a producer
// would get for the batch; that of an earlier release has no partition.
func CheckAppend(topic string, id kafka.TopicID, partition int32, batch []byte) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.Topics = -1, []kmsg.ProduceRequestTopic{{Topic: topic, TopicID: id}}
	req.UnknownTags.Set(checkTag, append(binary.BigEndian.AppendUint32(nil, uint32(partition)), batch...))
	return req
}

// takeCheck moves the batch of CheckAppend to its place, from where it takes the path of all
// batches up to the log.
func (p *produce) takeCheck() {
	content, _ := tagged(&p.req.UnknownTags, checkTag)
	if p.checks = len(content) >= 4 && len(p.req.Topics) == 1; p.checks {
		p.req.Topics[0].Partitions = []kmsg.ProduceRequestTopicPartition{{Partition: int32(binary.BigEndian.Uint32(content)), Records: content[4:]}}
	}
}

// CheckTransactionalID returns a request for any node, which fences no producer. See
// RefusedTransactionalID for the response.
func CheckTransactionalID(id string, timeout time.Duration) *kmsg.InitProducerIDRequest {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = &id, 0 // which an earlier release refuses last
	req.UnknownTags.Set(checkTag, binary.BigEndian.AppendUint32(nil, uint32(timeout.Milliseconds())))
	return req
}

// RefusedTransactionalID returns the error code that a producer would get.
func RefusedTransactionalID(resp *kmsg.InitProducerIDResponse) int16 {
	if _, checked := tagged(&resp.UnknownTags, checkTag); !checked && resp.ErrorCode == kafka.ErrInvalidTransactionTimeout.Code {
		return 0
	}
	return resp.ErrorCode
}

// checkedTimeout returns the timeout of CheckTransactionalID.
func checkedTimeout(req *kmsg.InitProducerIDRequest) (millis int32, ok bool) {
	if content, _ := tagged(&req.UnknownTags, checkTag); len(content) == 4 {
		return int32(binary.BigEndian.Uint32(content)), true
	}
	return 0, false
}

// CheckRules returns a request whose one result is the outcome that creating the ACLs would have.
// Without ACLs, that is also the result of a deletion. The response of an earlier release has no
// result.
func CheckRules(added []acl.Rule) *kmsg.CreateACLsRequest {
	req := kmsg.NewPtrCreateACLsRequest()
	req.UnknownTags.Set(checkTag, jsonOf(added))
	return req
}

func (h *Handlers) checkNewACLs(ctx context.Context, content []byte) error {
	var cmd metadata.ChangeACLs
	if err := json.Unmarshal(content, &cmd.Add); err != nil {
		return invalid(err)
	}
	for i, rule := range cmd.Add {
		cmd.Add[i] = rule.Canonical()
	}
	if err := h.changeACLs(ctx, metadata.ChangeACLs{}); err != nil { // passes all guards, and writes nothing
		return err
	}
	_, err := decide.State{Image: h.Store.Image()}.Decide(cmd)
	return h.clientError("change access control", err)
}

// CheckCredentials returns a request whose results are those that req would have. The response of
// an earlier release has no result.
func CheckCredentials(req *kmsg.AlterUserSCRAMCredentialsRequest) *kmsg.AlterUserSCRAMCredentialsRequest {
	check := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	check.UnknownTags.Set(checkTag, req.AppendTo(nil))
	return check
}

// checkCredentials is the dry run of Store.ChangeScramCredentials.
func (h *Handlers) checkCredentials(ctx context.Context, cmd metadata.ChangeScramCredentials) ([]error, error) {
	// Invalid credentials of the same users pass the same guards and reach the controller, which
	// refuses each of them.
	var probe metadata.ChangeScramCredentials
	for _, c := range cmd.Changes {
		probe.Changes = append(probe.Changes, metadata.ScramChange{User: c.User, Credential: metadata.ScramCredential{Iterations: -1}})
	}
	if _, err := h.Store.ChangeScramCredentials(ctx, probe); err != nil {
		return nil, err
	}
	if err := h.Store.Barrier(ctx); err != nil {
		return nil, err
	}
	img := h.Store.Image()
	d, err := decide.State{Image: img}.Decide(cmd)
	if err != nil {
		return nil, err
	}
	return d.Answer(img).([]error), nil
}
