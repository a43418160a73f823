package kafkaapi

import (
	"strings"

	"chronik/internal/base/kafka"
)

// phraseMark separates chronik's message from Kafka's words for the same error.
const phraseMark = " (Kafka: "

// phrases are the words of Kafka's messages by which programs recognize errors. Admin clients show
// the broker's message in place of their own text for the code, so it has to contain them.
var phrases = []struct {
	err    *kafka.Error
	part   string // a part of chronik's message; empty for any message
	phrase string // {word} stands for the word that follows part
}{
	{kafka.ErrUnknownTopicOrPartition, "", "This server does not host this topic-partition."},
	{kafka.ErrUnknownTopicID, "", "This server does not host this topic ID."},
	{kafka.ErrTopicDeletionDisabled, "", "Topic deletion is disabled."},
	{kafka.ErrSecurityDisabled, "", "No Authorizer is configured on the broker."},
	{kafka.ErrTopicAuthorizationFailed, "", "Topic authorization failed."},
	{kafka.ErrGroupAuthorizationFailed, "", "Group authorization failed."},
	{kafka.ErrClusterAuthorizationFailed, "", "Cluster authorization failed."},
	{kafka.ErrInvalidTopic, "topic name", "Topic name is invalid."},
	{kafka.ErrInvalidReplicationFactor, "at least 1", "Replication factor must be larger than 0."},
	{kafka.ErrInvalidConfig, "unknown topic key ", "Unknown topic config name: {word}"},
	{kafka.ErrInvalidRequest, "cannot be changed while the broker runs", "Cannot update these configs dynamically."},
}

// adminMessage is like kafka.Message, but adds Kafka's phrase for the error.
func adminMessage(err error) *string {
	message := kafka.Message(err)
	for _, p := range phrases {
		if p.err.Code != kafka.CodeOf(err) {
			continue
		}
		if _, rest, found := strings.Cut(*message, p.part); found {
			word, _, _ := strings.Cut(rest, " ")
			return new(*message + phraseMark + strings.ReplaceAll(p.phrase, "{word}", strings.TrimRight(word, ",;")) + ")")
		}
	}
	return message
}

// WithoutPhrase returns a broker's error message without the phrase that is meant for programs.
func WithoutPhrase(message string) string {
	own, _, _ := strings.Cut(message, phraseMark)
	return own
}
