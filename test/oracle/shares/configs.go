package shares

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// configure sets KEY=VALUE settings of a group, each in a request of its own.
func (s *side) configure(group string, settings ...string) {
	for _, setting := range settings {
		key, value, _ := strings.Cut(setting, "=")
		req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: key, Value: &value}}}}}
		s.Start(1, req)()
		s.label(req, "%q %s", group, setting)
	}
}

// values are on both sides of each bound.
var values = map[string][]string{
	"share.session.timeout.ms":         {"44999", "45000", "60000", "60001"},
	"share.heartbeat.interval.ms":      {"4999", "5000", "15000", "15001"},
	"share.record.lock.duration.ms":    {"999", "1000", "60000", "60001", "x", ""},
	"share.delivery.count.limit":       {"1", "2", "10", "11"},
	"share.partition.max.record.locks": {"99", "100", "4000", "4001"},
	"share.renew.acknowledge.enable":   {"no", "TRUE", "false"},
	"share.isolation.level":            {"none", "READ_COMMITTED", "read_committed"},
	"share.auto.offset.reset":          {"none", "EARLIEST", "by_duration", "by_duration:-PT1H", "by_duration:P1M", "by_duration:P2DT0.5S"},
}

func (s *side) configs() {
	keys := slices.Sorted(maps.Keys(values))
	for _, key := range keys {
		for _, value := range values[key] {
			s.configure("configured", key+"="+value)
		}
	}
	time.Sleep(s.Eventually)
	for _, group := range []string{"configured", "none"} {
		s.Start(4, &kmsg.DescribeConfigsRequest{IncludeSynonyms: true, Resources: []kmsg.DescribeConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group, ConfigNames: keys}}})()
	}
	m := s.join("configured", "a", "t")
	m.beat(m.epoch)
	m.leave()
}
