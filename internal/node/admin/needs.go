package admin

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
)

// NeedError is an authorization error, with the permission that the failed step needs.
type NeedError struct {
	error
	Permission string // the missing permission, in the form that `chronik acl` accepts
	Resource   acl.Resource
	Name       string
}

func (e *NeedError) Unwrap() error { return e.error }

// Needs attaches the missing permission to err if it is an authorization error. It is for tasks
// that need different permissions on resources of one type. It returns nil for nil.
func Needs(err error, permission string, resource acl.Resource, name string) error {
	if err == nil {
		return nil
	}
	return &NeedError{err, permission, resource, name}
}

// MayCommit returns an error unless the user may commit offsets of a group in the topics of sorted
// logs. To find out without changing anything, it commits to a partition that does not exist.
func (c Client) MayCommit(ctx context.Context, group string, logs []*Log) error {
	req, names := kmsg.NewPtrOffsetCommitRequest(), map[[16]byte]string{}
	req.Group = group
	for _, ofTopic := range byTopic(logs) {
		l, nowhere := ofTopic[0], kmsg.NewOffsetCommitRequestTopicPartition()
		nowhere.Partition, names[l.ID.Topic] = -1, l.Topic
		req.Topics = append(req.Topics,
			kmsg.OffsetCommitRequestTopic{Topic: l.Topic, TopicID: l.ID.Topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{nowhere}})
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			switch p.ErrorCode {
			case kerr.GroupAuthorizationFailed.Code:
				return Needs(Err(p.ErrorCode, nil), "read", acl.Group, group)
			case kerr.TopicAuthorizationFailed.Code:
				return Needs(Err(p.ErrorCode, nil), "read", acl.Topic, cmp.Or(t.Topic, names[t.TopicID]))
			}
		}
	}
	return nil
}
