package config

import (
	"errors"
	"fmt"
	"strings"
)

// DeadLetters is the cluster's configuration of dead-letter topics (KIP-1191).
type DeadLetters struct {
	Prefix     string // of their names
	AutoCreate bool
}

// The keys of dead letters.
const (
	DeadLetterTopicKey      = "errors.deadletterqueue.topic.name"         // of a group
	DeadLetterCopyKey       = "errors.deadletterqueue.copy.record.enable" // of a group
	DeadLetterEnableKey     = "errors.deadletterqueue.group.enable"       // of a topic
	DeadLetterPrefixKey     = "errors.deadletterqueue.topic.name.prefix"
	DeadLetterAutoCreateKey = "errors.deadletterqueue.auto.create.topics.enable"
)

// CheckDeadLetterTopic returns an error unless a topic can take dead letters or may be created for
// them. overrides are those of a topic that exists.
func (c *Config) CheckDeadLetterTopic(name string, exists bool, overrides map[string]string) error {
	t, _ := c.ResolveTopic(overrides) // has defaults for unknown keys
	switch {
	case !strings.HasPrefix(name, c.DeadLetters.Prefix):
		return fmt.Errorf("the name of the dead-letter topic %s must start with %q: choose another name, or change %s",
			name, c.DeadLetters.Prefix, DeadLetterPrefixKey)
	case !exists && c.DeadLetters.AutoCreate && !strings.HasPrefix(name, "_"): // such as _schemas
		return nil
	case !exists:
		return fmt.Errorf("the dead-letter topic %s does not exist: run `chronik topic create %[1]s --config %s=true`", name, DeadLetterEnableKey)
	case !t.DeadLetters:
		return fmt.Errorf("topic %s does not take dead letters: run `chronik topic alter %[1]s --config %s=true`", name, DeadLetterEnableKey)
	}
	if err := t.checkDeadLetters(); err != nil {
		return fmt.Errorf("topic %s: %w", name, err)
	}
	return nil
}

func (t *Topic) checkDeadLetters() error {
	switch {
	case t.DeadLetters && t.CleanupPolicy.Compact:
		return errors.New(DeadLetterEnableKey + "=true needs cleanup.policy=delete: compaction would remove dead letters")
	case t.DeadLetters && t.Validation.On():
		return errors.New(DeadLetterEnableKey + "=true needs confluent.key.schema.validation and " +
			"confluent.value.schema.validation to be false: they would refuse dead letters")
	}
	return nil
}
