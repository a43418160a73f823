package kafkaapi

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/coord/group"
)

// marksTag is an empty tagged field on a group in an OffsetFetch request. In the response, it is on
// each offset that the coordinator has stored by itself, with one byte: 1 if OffsetDelete would
// remove the offset although members subscribe to its topic. Earlier releases and Apache Kafka
// ignore it.
const marksTag = 10_000

// AskForMarks makes the response to an OffsetFetch fit for [MarkOf].
func AskForMarks(req *kmsg.OffsetFetchRequestGroup) { req.UnknownTags.Set(marksTag, []byte{}) }

// MarkOf reports whether the coordinator has stored an offset by itself, and whether it can be
// deleted now although members subscribe to its topic.
func MarkOf(p *kmsg.OffsetFetchResponseGroupTopicPartition) (marked, deletable bool) {
	content, marked := tagged(&p.UnknownTags, marksTag)
	return marked, len(content) == 1 && content[0] == 1
}

// addMark tells a client that has asked for it about the mark of an offset.
func (f *groupFetch) addMark(row *kmsg.OffsetFetchResponseGroupTopicPartition, p *group.FetchedOffset) {
	if _, asked := tagged(&f.req.UnknownTags, marksTag); !asked || !p.Marked {
		return
	}
	content := []byte{0}
	if p.Deletable {
		content[0] = 1
	}
	row.UnknownTags.Set(marksTag, content)
}
