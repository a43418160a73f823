package kafkaapi

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/loglevel"
)

// Clients change log levels as in Kafka, for a request all or none.
func TestLoggerConfigs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const loggers = kmsg.ConfigResourceTypeBrokerLogger
		c := newCluster(t)
		c.wantCode("a logger without levels", c.describe(4, loggers, "1").ErrorCode, kafka.ErrInvalidRequest)
		c.Logger = slog.New(loglevel.New(slog.LevelWarn).Handler(slog.DiscardHandler))
		group := c.Logger.With("component", "group")
		levels := func() string {
			var all []string
			for _, e := range c.describe(4, loggers, "1").Configs {
				if e.Source != kmsg.ConfigSourceDynamicBrokerLoggerConfig || e.ReadOnly {
					t.Errorf("%+v", e)
				}
				all = append(all, e.Name+"="+deref(e.Value))
			}
			return strings.Join(all, " ")
		}
		for _, tc := range []struct {
			name       string
			operations []string
			want       *kafka.Error
			levels     string
		}{
			{"1", []string{"group=DEBUG"}, nil, "group=DEBUG root=WARN"},
			{"1", []string{"root=INFO", "!group"}, nil, "group=INFO root=INFO"},
			{"1", []string{"root=ERROR", "group=LOUD"}, kafka.ErrInvalidConfig, "group=INFO root=INFO"},
			{"1", []string{"root=ERROR", "other=INFO"}, kafka.ErrInvalidConfig, "group=INFO root=INFO"},
			{"1", []string{"!root"}, kafka.ErrInvalidRequest, "group=INFO root=INFO"},
			{"1", []string{"+root=INFO"}, kafka.ErrInvalidRequest, "group=INFO root=INFO"},
			{"", []string{"root=ERROR"}, kafka.ErrInvalidRequest, "group=INFO root=INFO"},
			{"2", []string{"root=ERROR"}, kafka.ErrInvalidRequest, "group=INFO root=INFO"},
		} {
			before := levels()
			code, _ := c.alter(1, true, loggers, tc.name, tc.operations...)
			c.wantCode(fmt.Sprint("validate ", tc.operations), code, tc.want)
			if got := levels(); got != before {
				t.Errorf("%v: changed by a request that only validates: %s", tc.operations, got)
			}
			code, _ = c.alter(1, false, loggers, tc.name, tc.operations...)
			c.wantCode(fmt.Sprint(tc.operations), code, tc.want)
			if got := levels(); got != tc.levels {
				t.Errorf("%v: %s, want %s", tc.operations, got, tc.levels)
			}
		}
		if !group.Enabled(t.Context(), slog.LevelInfo) || group.Enabled(t.Context(), slog.LevelDebug) {
			t.Error("the level is not in effect")
		}
	})
}

// What kafka-client-metrics sends: subscriptions are stored, described and listed.
func TestClientMetricsConfigs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const metrics = kmsg.ConfigResourceTypeClientMetrics
		c := newCluster(t)
		every(c, 44, func(v int16) {
			if code, text := c.alter(v, false, metrics, "basic", "interval.ms=30000", "metrics=a.,b.", "match=client_id=x"); code != 0 {
				t.Fatalf("%s %s", codeName(code), text)
			}
			if e := c.entry(4, metrics, "basic", "interval.ms"); deref(e.Value) != "30000" || e.Source != 7 || len(e.ConfigSynonyms) != 1 || e.ReadOnly {
				t.Errorf("%+v", e)
			}
			for _, listed := range [][]string{c.listConfigResources(0), c.listConfigResources(1, int8(metrics))} {
				if fmt.Sprint(listed) != "[basic]" {
					t.Errorf("listed %v", listed)
				}
			}
			for _, tc := range []struct {
				name, operation string
				want            *kafka.Error
			}{
				{"", "interval.ms=1000", kafka.ErrInvalidRequest},
				{"basic", "push.ms=1000", kafka.ErrInvalidRequest},
				{"basic", "interval.ms=99", kafka.ErrInvalidRequest},
				{"basic", "interval.ms=x", kafka.ErrInvalidConfig},
				{"basic", "match=client=x", kafka.ErrInvalidConfig},
			} {
				code, _ := c.alter(v, false, metrics, tc.name, tc.operation)
				c.wantCode(tc.operation, code, tc.want)
			}
			if code, text := c.alter(v, false, metrics, "basic", "!interval.ms", "!metrics", "!match"); code != 0 {
				t.Errorf("%s %s", codeName(code), text)
			}
			if e := c.entry(4, metrics, "basic", "interval.ms"); deref(e.Value) != "300000" || e.Source != kmsg.ConfigSourceDefaultConfig {
				t.Errorf("%+v", e)
			}
			if listed := c.listConfigResources(1, int8(metrics)); len(listed) != 0 {
				t.Errorf("listed %v", listed)
			}
		})
	})
}

func TestLoginPluginAtRunTime(t *testing.T) {
	for settings, want := range map[string]*kafka.Error{"acl=true": kafka.ErrInvalidRequest, "acl=false": nil} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, settings)
			code, _ := c.alter(1, false, brokerResource, "", "principal.builder.class=com.example.Mine")
			c.wantCode(settings, code, want)
		})
	}
}
