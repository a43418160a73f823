package group

import "github.com/twmb/franz-go/pkg/kmsg"

// printTags formats the tags of an offset's record that only chronik has.
func printTags(tags *kmsg.Tags) (out string) {
	tags.Each(func(tag uint32, _ []byte) {
		if tag == markedTag {
			out += " marked"
		}
	})
	return out
}
