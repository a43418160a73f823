package lag

import (
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
)

// DropChangelogs removes the topics in which a group seems to keep its state, so that they raise no
// alarm. Quix Streams and Faust subscribe to their changelog, write to it and never commit there,
// so its lag grows while they are well. A changelog is a compacted topic in which a group has no
// offset of its own, although it has one elsewhere.
func DropChangelogs(v *group.View, compacted func(topic string) bool) {
	if v.Type == group.ShareType {
		return
	}
	commits := map[string]bool{}
	for i := range v.Offsets {
		if o := &v.Offsets[i]; !o.Marked && api.HasPosition(o.Offset) {
			commits[o.Topic] = true
		}
	}
	if len(commits) > 0 {
		v.KeepTopics(func(topic string) bool { return commits[topic] || !compacted(topic) })
	}
}
