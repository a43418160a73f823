package kafkaapi

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func describeTopics(names ...string) *kmsg.DescribeConfigsRequest {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range names {
		resource := kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name}
		req.Resources = append(req.Resources, resource)
	}
	return req
}

// A large answer reserves more than its encoding in a growing buffer takes, and a small one
// nothing.
func TestAnswersReserveMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.create("narrow", 1)
		c.create("wide", 1000)
		metadataOf := func(name string) kmsg.Request {
			return &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}}
		}
		documented := describeTopics(slices.Repeat([]string{"narrow"}, 100)...)
		documented.IncludeSynonyms, documented.IncludeDocumentation = true, true
		creation := &kmsg.CreateTopicsRequest{ValidateOnly: true}
		for i := range 100 {
			topic := kmsg.CreateTopicsRequestTopic{Topic: fmt.Sprint("t", i), NumPartitions: 1, ReplicationFactor: 1}
			creation.Topics = append(creation.Topics, topic)
		}
		for i, tc := range []struct {
			req   kmsg.Request
			large bool
		}{
			{metadataOf("narrow"), false},
			{metadataOf("wide"), true},
			{&kmsg.MetadataRequest{}, true},
			{describeTopics("narrow"), false},
			{describeTopics(slices.Repeat([]string{"narrow"}, 100)...), true},
			{documented, true},
			{creation, true},
		} {
			version := NewestVersion(tc.req.Key())
			tc.req.SetVersion(version)
			r := &Request{Key: tc.req.Key(), Version: version, Conn: c.conn, Body: tc.req}
			var reserved int64
			r.Reserve = func(bytes int64) bool {
				reserved += bytes
				return true
			}
			reply := c.Dispatch(t.Context(), r)
			if reserved > 0 {
				t.Errorf("request %d waits on the read side", i)
			}
			encoded := int64(len(reply(t.Context()).Message.AppendTo(nil)))
			if tc.large != (reserved > 2*encoded) || LaneOf(r.Key) == NoLane {
				t.Errorf("request %d reserves %d bytes for an answer of %d", i, reserved, encoded)
			}
		}
	})
}

// Topics with the same settings share a part of the response. Others must not.
func TestSettingsOfManyTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.create("a", 1)
		c.create("b", 2)
		c.create("c", 1, "retention.ms", "1000")
		c.create("d", 1, "retention.ms", "2000")
		req := describeTopics("a", "b", "c", "missing", "d", "c", "a")
		req.Resources[6].ConfigNames = []string{"retention.ms"}
		for i, got := range call[*kmsg.DescribeConfigsResponse](c, 4, req).Resources {
			one := &kmsg.DescribeConfigsRequest{Resources: req.Resources[i : i+1]}
			if want := call[*kmsg.DescribeConfigsResponse](c, 4, one).Resources[0]; !reflect.DeepEqual(got, want) {
				t.Errorf("topic %s is described differently among others", got.ResourceName)
			}
		}
	})
}
