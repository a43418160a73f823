package kafkaapi

import (
	"encoding/json"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/reclaim"
)

// The preview of a deletion asks the nodes for what only they know (package retention). Questions
// and answers are tagged fields with JSON, which earlier releases ignore.
const foresightTag = 10_000

// Foresight is a leader's addition to its response to [BelowHolds].
type Foresight struct {
	Now time.Time `json:"now"` // the time by which its retention judges the age of records
	// Clock says why Now is not the time that the clocks show; "" if it is.
	Clock string `json:"clock,omitempty"`
	// Notes says by topic who was promised the records, and is not waited for.
	Notes map[string][]string `json:"notes,omitempty"`
	// Uploading has the tiered topics that upload their records before retention deletes them.
	Uploading []string `json:"uploading,omitempty"`
}

// Starts has proposed log starts, by topic and partition. A node that finds them in a
// DescribeLogDirs request adds the [Reliefs] of its replicas to the response.
type Starts map[string]map[int32]kafka.Offset

// Reliefs has the space that [Starts] would free.
type Reliefs map[string]map[int32]reclaim.Forecast

// AddTo adds the starts to a request.
func (s Starts) AddTo(req *kmsg.DescribeLogDirsRequest) { req.UnknownTags.Set(foresightTag, jsonOf(s)) }

// Foreseen decodes the tagged field of a message. It returns the zero value if there is none.
func Foreseen[T Foresight | Starts | Reliefs](tags *kmsg.Tags) T {
	var value, none T
	if text, ok := tagged(tags, foresightTag); !ok || json.Unmarshal(text, &value) != nil {
		return none
	}
	return value
}

func (h *Handlers) addForesight(r *Request, resp *kmsg.ListOffsetsResponse) {
	img := h.Store.Image()
	f := Foresight{Now: wall.Confirmed(h.Clock), Clock: clockNote(h.Clock), Notes: map[string][]string{}}
	for _, answered := range resp.Topics {
		t := img.Topic(answered.Topic)
		if t == nil || !r.access.may(acl.Describe, acl.Topic, t.Name) {
			continue
		}
		if t.Tiered() && img.Uploads(t) && img.Keep() > 0 {
			f.Uploading = append(f.Uploading, t.Name)
		}
		if notes := TableNotes(t); notes != nil {
			f.Notes[t.Name] = notes
		}
		if img.LinkedTopic(t.ID) != nil && img.LinkRefusal(t) == nil {
			f.Notes[t.Name] = append(f.Notes[t.Name],
				"a rollback of the link cannot copy deleted records of "+t.Name+" to its source")
		}
	}
	resp.UnknownTags.Set(foresightTag, jsonOf(f))
}

// clockNote says why records expire later than the clocks suggest; "" if they do not.
func clockNote(c clock.Clock) string {
	w, ok := c.(*wall.Clock)
	if !ok {
		return ""
	}
	const details = " (see 'chronik cluster status')"
	switch _, stepped := w.Step(); {
	case stepped:
		return "the clock has jumped, and records expire by the earlier time until the new one is trusted, " +
			"so more may be deleted then" + details
	case !w.Known():
		return "nothing expires on a node until it has compared its clock with other nodes'" + details
	case w.Now().Sub(wall.Confirmed(w)) > wall.StepMin:
		return "the nodes' clocks disagree, and records expire by the majority's time, or by the earlier one" + details
	}
	return ""
}

// TableNotes warns that a deletion does not wait for a topic's table, if it has one. t may be nil.
func TableNotes(t *metadata.Topic) []string {
	if t == nil || t.Config[config.TableKey] != config.TableIceberg {
		return nil
	}
	return []string{"it does not wait for the table of " + t.Name +
		", which never gets the deleted records that it lacks (see 'chronik table describe --wait')"}
}

func (h *Handlers) addReliefs(req *kmsg.DescribeLogDirsRequest, resp *kmsg.DescribeLogDirsResponse) {
	asked := Foreseen[Starts](&req.UnknownTags)
	if asked == nil || h.ForeseeRelief == nil {
		return
	}
	starts, names := map[kafka.TopicPartition]kafka.Offset{}, map[kafka.TopicID]string{}
	for _, p := range h.Replicas.Partitions() {
		if start, ok := asked[p.Topic()][p.ID().Partition]; ok {
			starts[p.ID()] = start
			names[p.ID().Topic] = p.Topic()
		}
	}
	reliefs := Reliefs{}
	for id, relief := range h.ForeseeRelief(starts) {
		name := names[id.Topic]
		if reliefs[name] == nil {
			reliefs[name] = map[int32]reclaim.Forecast{}
		}
		reliefs[name][id.Partition] = relief
	}
	resp.UnknownTags.Set(foresightTag, jsonOf(reliefs))
}
