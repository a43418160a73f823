package topicapi

import (
	"cmp"
	"context"
	"maps"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/retention"
)

func (a *API) createTopic(ctx context.Context, r *web.Request, body *api.NewTopic) (v api.ResultView, err error) {
	if body.Name == "" {
		return v, web.RefuseField("name", "required")
	}
	partitions, replicas := *cmp.Or(body.Partitions, new(int32(-1))), *cmp.Or(body.Replicas, new(int16(-1)))
	if body.Partitions != nil && partitions < 1 {
		return v, web.RefuseField("partitions", "want at least 1")
	}
	if body.Replicas != nil && replicas < 1 {
		return v, web.RefuseField("replicas", "want at least 1")
	}
	values := map[string]*string{kafkaapi.ForkOfKey: &body.ForkOf, kafkaapi.ForkAtKey: &body.At}
	if body.RestoreOf != "" {
		values = map[string]*string{kafkaapi.ForkOfKey: &body.ForkOf, kafkaapi.RestoreOfKey: &body.RestoreOf, kafkaapi.RestoreAtKey: &body.At}
	}
	maps.DeleteFunc(values, func(_ string, value *string) bool { return *value == "" })
	for key, value := range body.Config {
		values[key] = &value
	}
	created, err := r.Admin().CreateTopic(ctx, admin.TopicWith(body.Name, partitions, replicas, values))
	if err != nil {
		return v, err
	}
	v.Topic = &api.CreatedView{Name: created.Topic, Partitions: created.NumPartitions, Replicas: created.ReplicationFactor}
	v.Topic.Warning = admin.CreationWarning(created)
	v.Restored = kafkaapi.ResultOf[api.RestoredTopicView](&created.UnknownTags)
	if notes := kafkaapi.ResultOf[kafkaapi.ForkNotes](&created.UnknownTags); notes != nil {
		v.Notes = *notes
	}
	if !r.DryRun {
		v.Topic.ID = kafka.TopicID(created.TopicID).String()
	}
	return v, nil
}

func (a *API) deleteTopic(ctx context.Context, r *web.Request, _ *web.NoBody) (v api.ResultView, err error) {
	name := r.PathValue("topic")
	if a.Metadata.Image().Topic(name) != nil && r.Client.May(acl.Delete, acl.Topic, name) {
		v.Loss = new(retention.Count(ctx, r.Admin(), map[string]retention.Change{name: {}}, a.Now())[name])
	}
	results, err := r.Admin().DeleteTopics(ctx, r.Flags["purge"], name)
	if err != nil {
		return v, err
	}
	deleted := results[0]
	v.Deleted = cmp.Or(kafkaapi.ResultOf[api.TopicDeletionView](&deleted.UnknownTags), new(api.TopicDeletionView))
	err = admin.Err(deleted.ErrorCode, deleted.ErrorMessage)
	if r.DryRun && deleted.ErrorCode == kafka.ErrTopicAuthorizationFailed.Code {
		// Kafka's API audits no dry run, but the refusals of HTTP requests are recorded.
		err = cmp.Or(r.Client.Require(acl.Delete, acl.Topic, name), err)
	}
	return v, err
}

func (a *API) changeTopic(ctx context.Context, r *web.Request, body *api.TopicChange) (v api.ResultView, err error) {
	given := 0
	for _, set := range []bool{body.Partitions != nil, body.Replicas != nil, body.Config != nil} {
		if set {
			given++
		}
	}
	if given != 1 {
		return v, web.Invalid("want exactly one of partitions, replicas and config: each is a change of its own")
	}
	topic, err := web.FindTopic(a.Metadata.Image(), r.PathValue("topic"))
	switch {
	case err != nil:
		return v, err
	case body.Replicas != nil:
		return a.Resize(ctx, r, topic, int(*body.Replicas))
	case body.Config != nil:
		if err := web.CheckKeys(body.Config, topic.Config, config.CheckTopicKey); err != nil {
			return v, err
		}
		v.Loss = retention.Preview(ctx, r.Admin(), topic.Name, body.Config, wall.Confirmed(a.Kafka.Clock))
		return v, r.Admin().SetConfig(ctx, admin.Topic, topic.Name, body.Config)
	}
	growth := admin.Growth{Topic: topic.Name, Count: *body.Partitions}
	if note := r.Admin().GrowthNote(ctx, growth); note != "" {
		v.Notes = []string{note}
	}
	return v, admin.First(r.Admin().AddPartitions(ctx, growth))
}

func (a *API) emptyTopic(ctx context.Context, r *web.Request, _ *web.NoBody) (v api.ResultView, err error) {
	topic, err := web.FindTopic(a.Metadata.Image(), r.PathValue("topic"))
	if err != nil {
		return v, err
	}
	v.Loss = retention.PreviewEmptying(ctx, r.Admin(), topic.Name, nil, wall.Confirmed(a.Kafka.Clock))
	v.Emptied, err = r.Admin().EmptyTopic(ctx, topic.Name, nil)
	return v, err
}
