package connect

import (
	"cmp"
	"context"
	"errors"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/node/admin"
)

// This file has the checks of dry runs. Where a request of Kafka's has no dry run, they ask for the
// user's rights, or send a request that the node refuses after it has checked the rights.

// CheckBrokers returns why SetBrokers would be refused.
func (c *ClusterFlags) CheckBrokers(cmd *cobra.Command, key, value string) error {
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { return SetDefault(ctx, a.Dry(true), key, value) })
}

// CheckNode returns why AlterNode would be refused.
func (c *ClusterFlags) CheckNode(cmd *cobra.Command, id int32, values map[string]string) error {
	return c.alterAnyNode(cmd, id, values, true)
}

// CheckAlter returns an error unless the user has ALTER on the cluster.
func (c *ClusterFlags) CheckAlter(cmd *cobra.Command) error {
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { return a.MayAlter(ctx) })
}

// MayWrite returns an error unless the user has WRITE on a topic.
func MayWrite(ctx context.Context, cluster kmsg.Requestor, topic string) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics, req.AllowAutoTopicCreation, req.IncludeTopicAuthorizedOperations = []kmsg.MetadataRequestTopic{{Topic: &topic}}, false, true
	resp, err := req.RequestWith(ctx, cluster)
	if err == nil && (len(resp.Topics) != 1 || resp.Topics[0].AuthorizedOperations&(1<<acl.Write) == 0) {
		err = Needs(kerr.TopicAuthorizationFailed, "write", acl.Topic, topic)
	}
	return err
}

// MayCommit returns an error unless the user may commit offsets of a group in topics. It commits in
// a partition that no topic has.
func MayCommit(ctx context.Context, adm *kadm.Client, group string, topics ...string) error {
	var nowhere kadm.Offsets
	for _, topic := range topics {
		nowhere.AddOffset(topic, -1, 0, -1)
	}
	results, err := adm.CommitOffsets(ctx, group, nowhere)
	for _, r := range results.Sorted() {
		if errors.Is(r.Err, kerr.GroupAuthorizationFailed) {
			err = cmp.Or(err, Needs(r.Err, "read", acl.Group, group))
		} else if errors.Is(r.Err, kerr.TopicAuthorizationFailed) {
			err = cmp.Or(err, Needs(r.Err, "read", acl.Topic, r.Topic))
		}
	}
	return err
}
