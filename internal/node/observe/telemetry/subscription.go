package telemetry

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dlclark/regexp2"

	"chronik/internal/base/config"
	"chronik/internal/base/crc32c"
	"chronik/internal/cluster/metadata"
)

const (
	// intervalMax is the default interval. As in Kafka, a subscription can only shorten it.
	intervalMax = 5 * time.Minute
	// backtrackMax is the time limit for matching a pattern that needs backtracking, which Go's
	// regexp does not support.
	backtrackMax = 100 * time.Millisecond
	allMetrics   = "*"
)

// Configs has the keys and values of subscriptions, by name.
type Configs map[string]map[string]string

// ConfigsOf returns the subscriptions of a cluster; nil if it has none.
func ConfigsOf(img *metadata.Image) (all Configs) {
	for r := range img.ConfiguredResources() {
		if r.Type > metadata.ClientMetricsResource {
			break
		}
		if r.Type == metadata.ClientMetricsResource {
			if all == nil {
				all = Configs{}
			}
			all[r.Name] = img.Config(r)
		}
	}
	return all
}

// Client describes the sender of a request.
type Client struct {
	Principal                     string
	ID                            string // client.id
	SoftwareName, SoftwareVersion string
	Host                          string // the client's address, in the form that ACLs use
	Port                          uint16
}

type subscription struct {
	prefixes []string
	interval time.Duration
	match    map[string]func(string) bool // a matcher for each client property, by the property's name
}

// subscriptions are the parsed form of [Configs]. They are immutable.
type subscriptions struct {
	configs Configs
	all     []subscription
}

func compile(configs Configs, logger *slog.Logger) *subscriptions {
	compiled := &subscriptions{configs: configs}
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		s, err := parseSubscription(configs[name])
		if err != nil {
			logger.Warn("a subscription to the metrics of clients is ignored; change it with chronik telemetry subscribe",
				"subscription", name, "error", err)
			continue
		}
		compiled.all = append(compiled.all, s)
	}
	return compiled
}

func parseSubscription(values map[string]string) (s subscription, err error) {
	s = subscription{prefixes: config.SplitList(values["metrics"]), interval: intervalMax, match: map[string]func(string) bool{}}
	if text, set := values["interval.ms"]; set {
		millis, err := strconv.Atoi(strings.TrimSpace(text))
		if err != nil {
			return s, fmt.Errorf("interval.ms: %w", err)
		}
		s.interval = time.Duration(millis) * time.Millisecond
	}
	for _, selector := range config.SplitList(values["match"]) {
		property, pattern, _ := strings.Cut(strings.TrimRight(selector, "="), "=") // Kafka ignores a trailing =
		if s.match[strings.TrimSpace(property)], err = matcher(strings.TrimSpace(pattern)); err != nil {
			return s, fmt.Errorf("match: %w", err)
		}
	}
	return s, nil
}

// Check returns an error if nodes would ignore a subscription with these values.
func Check(values map[string]string) error {
	_, err := parseSubscription(values)
	return err
}

// matcher returns a function that matches a whole value. Kafka's patterns are Java's, which may
// look ahead or refer back.
func matcher(pattern string) (func(string) bool, error) {
	whole := `\A(?:` + pattern + `)\z`
	if re, err := regexp.Compile(whole); err == nil {
		return re.MatchString, nil
	}
	re, err := regexp2.Compile(whole, regexp2.RE2)
	if err != nil {
		return nil, err
	}
	re.MatchTimeout = backtrackMax
	return func(value string) bool {
		matches, err := re.MatchString(value)
		return matches && err == nil
	}, nil
}

func (s *subscription) matches(c Client, id InstanceID) bool {
	properties := map[string]string{
		"client_id": c.ID, "client_instance_id": id.String(),
		"client_software_name": c.SoftwareName, "client_software_version": c.SoftwareVersion,
		"client_source_address": c.Host, "client_source_port": strconv.Itoa(int(c.Port)),
	}
	for property, matches := range s.match {
		if !matches(properties[property]) {
			return false
		}
	}
	return true
}

// Terms say which metrics one client instance must push, and how often. They combine all
// subscriptions that match it.
type Terms struct {
	Instance InstanceID
	// ID is the protocol's subscription ID. It is derived from the other fields, so a client can
	// get it from one node and push to another.
	ID       int32
	Prefixes []string // prefixes of metric names; a single "*" selects all metrics
	Interval time.Duration
}

func (s *subscriptions) terms(c Client, id InstanceID) Terms {
	t := Terms{Instance: id, Interval: intervalMax}
	for _, one := range s.all {
		if one.matches(c, id) {
			t.Prefixes, t.Interval = append(t.Prefixes, one.prefixes...), min(t.Interval, one.interval)
		}
	}
	slices.Sort(t.Prefixes)
	if t.Prefixes = slices.Compact(t.Prefixes); slices.Contains(t.Prefixes, allMetrics) {
		t.Prefixes = []string{allMetrics}
	}
	t.ID = int32(crc32c.Sum(fmt.Appendf(nil, "[%s]%d", strings.Join(t.Prefixes, ", "), t.Interval.Milliseconds())))
	for word := range slices.Chunk(id[:], 4) { // computes the ID as Kafka does, except for the order of the prefixes
		t.ID ^= int32(binary.BigEndian.Uint32(word))
	}
	return t
}

func (t *Terms) asksFor(metric string) bool {
	return slices.ContainsFunc(t.Prefixes, func(p string) bool { return p == allMetrics || strings.HasPrefix(metric, p) })
}
