package console

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"chronik/internal/base/human"
	"chronik/internal/node/http/api"
)

// newTopicFields are the last fields of the forms that create a topic.
func newTopicFields() []field {
	return []field{
		{Name: "replicas", Label: "Replicas", Kind: "number", Placeholder: "the cluster's default"},
		{
			Name: "config", Label: "Configuration", Kind: "textarea", Placeholder: "retention.ms=7d\ncleanup.policy=compact",
			Help: "One KEY=VALUE on each line. Keys can be changed later.",
		},
	}
}

// newTopic reads the name and newTopicFields, and returns the equivalent flags.
func newTopic(r *request) (body api.NewTopic, flags []string, err error) {
	body = api.NewTopic{Name: r.param("name"), Config: map[string]string{}}
	if body.Replicas, err = number[int16](r, "replicas"); err != nil {
		return body, nil, err
	}
	if body.Replicas != nil {
		flags = append(flags, "--replicas", fmt.Sprint(*body.Replicas))
	}
	for line := range strings.Lines(r.param("config")) {
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		key, value, ok := strings.Cut(line, "=")
		key = strings.TrimSpace(key)
		if _, repeated := body.Config[key]; !ok || key == "" || repeated {
			return body, nil, badField("config", "want each key once, as KEY=VALUE, not %q", human.Abridged(line, 80))
		}
		body.Config[key] = strings.TrimSpace(value)
	}
	for _, key := range slices.Sorted(maps.Keys(body.Config)) {
		flags = append(flags, "--config", key+"="+body.Config[key])
	}
	return body, flags, nil
}

func creation(body api.NewTopic, line string) change {
	return change{
		Method: http.MethodPost, Path: v1("topics"), Body: body, Command: line, Details: "topic-created",
		Will: "The topic " + body.Name + " can be created.", Did: "The topic " + body.Name + " was created.",
		Next: anchor{Label: "Open the topic", URL: href("topic", "topic", body.Name)},
	}
}

func createTopic(r *request) (*form, error) {
	return &form{
		Title: "Create a topic", Verb: "Create topic", Crumbs: []anchor{{Label: "Topics", URL: "topics"}},
		Fields: append([]field{
			{Name: "name", Label: "Name", Required: true, Help: "Letters, digits, periods, underscores and hyphens."},
			{
				Name: "partitions", Label: "Partitions", Kind: "number", Placeholder: "the cluster's default",
				Help: "At most this many members of a group read in parallel. The number can only grow.",
			},
		}, newTopicFields()...),
		Change: func() (change, error) {
			body, flags, err := newTopic(r)
			if err != nil {
				return change{}, err
			}
			if body.Partitions, err = number[int32](r, "partitions"); body.Partitions != nil {
				flags = append([]string{"--partitions", fmt.Sprint(*body.Partitions)}, flags...)
			}
			return creation(body, commandOn("topic create", body.Name, flags...)), err
		},
	}, nil
}

func forkTopic(r *request) (*form, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	return &form{
		Title: "Fork " + topic, Verb: "Create fork", Crumbs: topicCrumbs(topic), Back: href("topic", "topic", topic),
		Intro: "A fork begins with this topic's records, at the same offsets, and is independent from then on. " +
			"Both share the records in the bucket, so this topic needs remote.storage.enable=true.",
		Fields: append([]field{
			{Name: "name", Label: "Name of the fork", Value: topic + "-fork", Required: true},
			{Name: "at", Kind: "time", Label: "Only records before", Placeholder: "now", Help: "A time such as 2026-12-01T08:00Z, or 2h or 7d ago."},
		}, newTopicFields()...),
		Change: func() (change, error) {
			body, flags, err := newTopic(r)
			body.ForkOf, body.At = topic, r.when("at")
			if body.At != "" {
				flags = append([]string{"--at", commandTime(body.At)}, flags...)
			}
			args := slices.Concat([]string{"topic", "fork", topic, body.Name}, flags)
			if strings.HasPrefix(topic, "-") || strings.HasPrefix(body.Name, "-") {
				args = slices.Concat(args[:2], flags, []string{"--", topic, body.Name})
			}
			c := creation(body, command(args...))
			c.Will = fmt.Sprintf("The topic %s will begin with the records of %s before %s. Nothing is copied.", body.Name, topic, cmp.Or(body.At, "now"))
			return c, err
		},
	}, nil
}

func restoreTopic(r *request) (*form, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	crumbs := topicCrumbs(topic)
	if r.param("as") != "" { // the link of a deleted topic has its ID in "topic", and its name in "as"
		crumbs[1] = anchor{Label: "Deleted", URL: "topics-deleted"}
	}
	return &form{
		Title: "Restore " + cmp.Or(r.param("as"), topic), Verb: "Restore", Crumbs: crumbs, Back: crumbs[1].URL,
		Intro: "A restore creates a topic with the deleted records that the bucket keeps, at their offsets. It overwrites nothing.",
		Fields: append([]field{
			{Name: "name", Label: "Name of the new topic", Value: cmp.Or(r.param("as"), topic+"-restored"), Required: true},
			{Name: "at", Kind: "time", Label: "As it was at", Help: "A time such as 2026-12-01T08:00Z."},
		}, newTopicFields()...),
		Change: func() (change, error) {
			body, flags, err := newTopic(r)
			body.RestoreOf, body.At = topic, r.when("at")
			if body.At != "" {
				flags = append([]string{"--at", commandTime(body.At)}, flags...)
			}
			c := creation(body, commandOn("topic restore", topic, append([]string{"--as=" + body.Name}, flags...)...))
			result := new(api.ResultView)
			c.Result, c.Details = result, "topic-restored"
			c.Shown = func() any { return cmp.Or(result.Restored, new(api.RestoredTopicView)).SourceID }
			return c, err
		},
	}, nil
}

// loadTopic returns the topic in the parameters.
func loadTopic(r *request) (t api.TopicPartitions, err error) {
	topic, err := topicParam(r)
	if err != nil {
		return t, err
	}
	err = r.get(href(v1("topics", topic, "partitions"), "limit", 1), &t)
	return t, err
}

func growTopic(r *request) (*form, error) {
	t, err := loadTopic(r)
	if err != nil {
		return nil, err
	}
	topic := t.Topic.Name
	return &form{
		Title: "Add partitions", Verb: "Add partitions", Crumbs: topicCrumbs(topic), Back: href("topic", "topic", topic),
		Intro:  "The topic has " + counted(t.Topic.Partitions, "partition") + ". Partitions cannot be removed again.",
		Fields: []field{{Name: "partitions", Label: "New number of partitions", Kind: "number", Required: true}},
		Change: func() (change, error) {
			n, err := number[int32](r, "partitions")
			return change{
				Method: http.MethodPatch, Path: v1("topics", topic), Body: api.TopicChange{Partitions: n},
				Command: commandOn("topic alter", topic, "--partitions", r.param("partitions")),
				Will: "The topic will have " + counted(n, "partition") + ". Producers will then send most keys to other " +
					"partitions than before, so consumers may see a key's new records before its old ones.",
				Did: "The topic has " + counted(n, "partition") + ".",
			}, err
		},
	}, nil
}

// plannedResize is the result of a change of the number of replicas.
type plannedResize struct{ api.ResultView }

func (p *plannedResize) Shown() []api.MoveView { return p.Moves[:min(len(p.Moves), pageRows)] }

func resizeTopic(r *request) (*form, error) {
	t, err := loadTopic(r)
	if err != nil {
		return nil, err
	}
	topic := t.Topic.Name
	return &form{
		Title: "Change the number of replicas", Verb: "Change replicas", Crumbs: topicCrumbs(topic), Back: href("topic", "topic", topic),
		Intro:  "Each partition has " + counted(t.Topic.Replicas, "replica") + ".",
		Fields: []field{{Name: "replicas", Label: "New number of replicas", Kind: "number", Required: true}},
		Change: func() (change, error) {
			n, err := number[int16](r, "replicas")
			result := new(plannedResize)
			return change{
				Method: http.MethodPatch, Path: v1("topics", topic), Body: api.TopicChange{Replicas: n},
				Command: commandOn("topic alter", topic, "--replicas", r.param("replicas")),
				Will:    "Each partition will have " + counted(n, "replica") + ".",
				Did:     "The partitions are changing to " + counted(n, "replica") + ".",
				Result:  result, Details: "topic-resized",
				Outcome: func(dryRun bool) *outcome {
					if len(result.Moves) > 0 {
						return nil
					}
					return unchanged(dryRun, "No replica has to move.")
				},
			}, err
		},
	}, nil
}

// topicLoss describes the data that is lost if a topic is deleted or emptied.
type topicLoss struct {
	Topic  part[api.TopicPartitions]
	Groups part[api.GroupPage]
	DryRun bool
	Result api.ResultView
}

// delete sends the deletion of a path of /v1. After a dry run, it loads the sizes and the readers.
func (loss *topicLoss) delete(r *request, path string, dryRun bool) error {
	if err := r.send(http.MethodDelete, href(path, "dry_run", dryRun), nil, &loss.Result); err != nil || !dryRun {
		return err
	}
	loss.DryRun = true
	loss.Topic.Value, loss.Topic.Err = loadTopic(r)
	loss.Groups = load[api.GroupPage](r, href(v1("consumer-groups"), "topic", r.param("topic"), "limit", 10))
	return nil
}

// restorable returns how much of the loss can be undone, for change.Shown.
func (loss *topicLoss) restorable() any {
	v := cmp.Or(loss.Result.Deleted, loss.Result.Emptied, new(api.TopicDeletionView))
	return []bool{v.RestorableUntil != nil, v.Partial}
}

func deleteTopic(r *request) (*form, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	return &form{
		Title: "Delete " + topic, Verb: "Delete topic", Danger: true, Harms: true, Retype: topic,
		Crumbs: topicCrumbs(topic), Back: href("topic", "topic", topic),
		Change: func() (change, error) {
			loss := new(topicLoss)
			return change{
				Shown:  loss.restorable,
				Run:    func(dryRun bool) error { return loss.delete(r, v1("topics", topic), dryRun) },
				Result: loss, Details: "topic-loss", Command: commandOn("topic delete", topic),
				Will: "The topic and all its records will be deleted.",
				Did:  "The topic " + topic + " was deleted.", Next: anchor{Label: "Go to the topics", URL: "topics"},
			}, nil
		},
	}, nil
}
