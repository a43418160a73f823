package config

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

var (
	topicIndex  = index(topicKeys)
	brokerIndex = index(brokerKeys)
)

func index(keys []Key) map[string]*Key {
	m := make(map[string]*Key, len(keys))
	for i := range keys {
		m[keys[i].Name] = &keys[i]
	}
	return m
}

// named returns a key from a table by linear search, for use before the index is built. The key
// must exist.
func named(keys []Key, name string) Key {
	return keys[slices.IndexFunc(keys, func(k Key) bool { return k.Name == name })]
}

// TopicKeys returns all topic keys, sorted by name.
func TopicKeys() []Key { return topicKeys }

// BrokerKeys returns all broker keys.
func BrokerKeys() []Key { return brokerKeys }

// TopicKey returns the topic key with that name, or nil.
func TopicKey(name string) *Key { return topicIndex[name] }

// BrokerKey returns the broker key with that name, or nil.
func BrokerKey(name string) *Key { return brokerIndex[name] }

// forTopic returns a broker key that sets the default of a topic key. Its value is multiplied by
// unit.
func forTopic(name, topicKey string, unit int64) Key {
	t := named(topicKeys, topicKey)
	if t.Restore == 0 && t.NoEffect == "" {
		panic("config: " + topicKey + " has a broker default, so its row in TopicSections needs inRestore")
	}
	k := Key{Name: name, Type: t.Type, Default: t.Default, Valid: t.Valid, Topic: topicKey, Own: t.Own, NoEffect: t.NoEffect,
		Doc: "The default for the topic setting " + topicKey + "."}
	k.set = t.set
	if unit != 1 {
		k.Type, k.Valid = Int, "at least -1"
		if n, err := strconv.ParseInt(t.Default, 10, 64); err == nil {
			k.Default = strconv.FormatInt(n/unit, 10)
		}
		k.Doc = fmt.Sprintf("The default for the topic setting %s, in %s.", topicKey, map[int64]string{hour: "hours", minute: "minutes"}[unit])
		k.set = func(c *Config, value string) error {
			n, err := strconv.ParseInt(value, 10, 32)
			if err != nil {
				return fmt.Errorf("%q is not a number of type int", value)
			}
			if n > 0 {
				n *= unit
			}
			return t.set(c, strconv.FormatInt(n, 10))
		}
	}
	return k
}

func (k Key) after(stronger ...string) Key { k.Before = stronger; return k }
func (k Key) unset() Key                   { k.Default = ""; return k }

// Default returns the configuration without any settings.
func Default() *Config {
	c := &Config{set: map[string]Setting{}}
	c.ShareGroups = ShareGroups{Renew: true, BackoffMax: defaultBackoffMax} // these have no broker keys
	c.Topic.Dedup.Records = defaultDedupRecords
	for i := range brokerKeys {
		if k := &brokerKeys[i]; k.HasDefault() {
			if err := k.set(c, k.Default); err != nil {
				panic(fmt.Sprintf("default of %s: %v", k.Name, err))
			}
		}
	}
	return c
}

// New returns the configuration with these settings, by key. The error lists every invalid setting
// with its place.
func New(settings map[string]Setting) (*Config, error) {
	c := Default()
	c.set = map[string]Setting{}
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if strings.HasPrefix(name, listenerPrefix) {
			continue // setListeners applies the settings of single listeners
		}
		c.set[name] = settings[name]
		if err := CheckBroker(name, settings[name].Value); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", settings[name].Place, err))
		} else if strings.HasPrefix(name, "region.") && BrokerKey(name).Type == String {
			errs = append(errs, fmt.Errorf("%s: %s is set while the cluster runs, not at startup: use `chronik region`", settings[name].Place, name))
		} else if name == cordonKey {
			errs = append(errs, checkCordonAtStart(settings[name]))
		} else if BrokerKey(name).Member && name != AdvertisedKey {
			errs = append(errs, fmt.Errorf("%s: %s is set while the cluster runs, not at startup: use `chronik cluster` or kafka-configs.sh", settings[name].Place, name))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	for i := range brokerKeys {
		if s, ok := settings[brokerKeys[i].Name]; ok {
			_ = brokerKeys[i].set(c, strings.TrimSpace(s.Value)) // checked above
		}
	}
	if _, given := settings[AuthorizeReadsKey]; !given {
		c.HTTPAuthorizeReads = c.Access.Control
	}
	c.fitMemory()
	c.followStated()
	c.fitHeartbeats()
	if c.HTTP == "none" {
		c.HTTP = ""
	}
	if err := c.expandAdvertised(); err != nil {
		return nil, err
	}
	if err := c.setListeners(settings); err != nil {
		return nil, err
	}
	if err := c.check(); err != nil {
		return nil, err
	}
	return c, nil
}

// check checks the values of different keys against each other.
func (c *Config) check() error {
	switch {
	case 0 < c.Memory && c.Memory < mib && c.set[MemoryLimitKey].Value != "":
		return fmt.Errorf("%s=%d is less than 1 MiB: want bytes, such as 268435456 for 256 MiB, or -1 for no limit", MemoryLimitKey, c.Memory)
	case c.WALMaxBytes < 2*c.WALFileBytes:
		return fmt.Errorf("wal.max.bytes=%d is less than two files of wal.file.bytes=%d", c.WALMaxBytes, c.WALFileBytes)
	case c.GroupMinSessionTimeout > c.GroupMaxSessionTimeout:
		return fmt.Errorf("group.min.session.timeout.ms=%d is more than group.max.session.timeout.ms=%d",
			c.GroupMinSessionTimeout.Milliseconds(), c.GroupMaxSessionTimeout.Milliseconds())
	case len(c.Advertise) > 1 && len(c.Advertise) != len(c.Kafka):
		return fmt.Errorf("advertise has %d addresses for %d listeners of kafka: want one address, or one for each listener",
			len(c.Advertise), len(c.Kafka))
	case c.MaxConnectionsPerIP == 0 && len(c.ConnectionsPerIP) == 0:
		return errors.New("max.connections.per.ip=0 rejects all clients: list those that can connect in max.connections.per.ip.overrides")
	case c.ConnectionRateMax == 0:
		return errors.New("max.connection.creation.rate=0 would accept no connection: want at least 1")
	case c.ConnectionIdleMax == 0:
		return errors.New("connections.max.idle.ms=0 would close every connection at once: want -1 for no limit, or at least 1")
	case c.DefaultReplicationFactor == 0 || c.OffsetsTopicReplicationFactor == 0:
		return errors.New("invalid replication factor 0: want -1 for the default, or at least 1")
	case c.OffsetsRetention == 0:
		return errors.New("offsets.retention.minutes=0 is invalid: want -1 for ever, or at least 1")
	case c.OffsetsTopicPartitions == 0:
		return errors.New("offsets.topic.num.partitions=0 is invalid: want -1 for the default, or at least 1")
	}
	if err := c.checkSecurity(); err != nil {
		return err
	}
	if err := c.checkSignOn(); err != nil {
		return err
	}
	if c.HTTPS && (c.TLSCert == "" || c.TLSKey == "") {
		return fmt.Errorf("http=https://%s needs tls.cert and tls.key (--tls-cert, --tls-key)", c.HTTP)
	}
	if c.SchemasTLS && (c.TLSCert == "" || c.TLSKey == "") {
		return fmt.Errorf("schemas=https://%s needs tls.cert and tls.key (--tls-cert, --tls-key)", c.Schemas)
	}
	if c.HTTPClientCA != "" && !c.HTTPS {
		return errors.New("http.admin.ca needs TLS: set http=https://host:port")
	}
	if err := c.ConsumerGroups.check("group.consumer.session.timeout.ms", "group.consumer.heartbeat.interval.ms"); err != nil {
		return err
	}
	if err := c.checkTiering(); err != nil {
		return err
	}
	return c.checkCluster()
}

// Given returns the settings given at start, by key.
func (c *Config) Given() map[string]Setting { return c.set }

// Stated reports whether a broker key was given at start or set at run time. Use it where a default
// depends on something else: a stated value counts even if it equals the default.
func (c *Config) Stated(name string) bool { return c.mentions(name) || c.dynamic[name] }

// GivenValues returns the distinct values that a key was given at start, for the whole node or for
// single listeners, sorted.
func (c *Config) GivenValues(name string) (values []string) {
	for _, settings := range append(slices.Collect(maps.Values(c.ofListener)), c.set) {
		if s, ok := settings[name]; ok {
			values = append(values, strings.TrimSpace(s.Value))
		}
	}
	slices.Sort(values)
	return slices.Compact(values)
}

// Ignored returns the settings given at start that have no effect, sorted by name.
func (c *Config) Ignored() []Ignored {
	list := slices.Clone(c.ignored)
	for name, s := range c.set {
		if k := brokerIndex[name]; k.NoEffect != "" {
			list = append(list, Ignored{Name: name, Place: s.Place, Why: k.NoEffect})
		}
	}
	slices.SortFunc(list, func(a, b Ignored) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// CheckBroker returns an error if the broker key is unknown or not supported, or the value is
// invalid.
func CheckBroker(name, value string) error {
	k := brokerIndex[name]
	if k == nil {
		return unknown("key", name, brokerIndex, refusedBrokerKeys, topicIndex)
	}
	if err := k.Check(value); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// WithDynamic returns c overridden by the values that clients have set on all brokers and on this
// broker. Keys that cannot change at run time are ignored.
//
// If a value is invalid, WithDynamic returns an error together with a usable configuration: the
// settings of c, plus the valid topic defaults. If a value is invalid or a key is unknown,
// Topic.KeepsAll is set, so that no records are deleted.
func (c *Config) WithDynamic(allBrokers, thisBroker map[string]string) (*Config, error) {
	if len(allBrokers)+len(thisBroker) == 0 {
		return c, nil
	}
	now := *c
	now.dynamic = map[string]bool{}
	var errs []error
	now.Topic.KeepsAll = len(UnknownBrokerKeys(allBrokers, thisBroker)) > 0
	for i := range brokerKeys {
		k := &brokerKeys[i]
		value, ok := thisBroker[k.Name]
		if !ok {
			value, ok = allBrokers[k.Name]
		}
		if !ok || !k.Dynamic {
			continue
		}
		now.dynamic[k.Name] = true
		if err := k.set(&now, strings.TrimSpace(value)); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", k.Name, err))
		}
	}
	if err := errors.Join(append(errs, now.check())...); err != nil {
		started := *c
		started.Topic = now.Topic
		started.Topic.KeepsAll = true
		return &started, err
	}
	return &now, nil
}

// UnknownBrokerKeys returns the keys in values that this release does not know, sorted.
func UnknownBrokerKeys(values ...map[string]string) []string {
	var unknown []string
	for _, v := range values {
		for name := range v {
			if brokerIndex[name] == nil {
				unknown = append(unknown, name)
			}
		}
	}
	slices.Sort(unknown)
	return slices.Compact(unknown)
}

// ResolveTopic returns the configuration of a topic with these overrides. The overrides were
// checked when they were set (see CheckTopic), but possibly by a newer release. If an override is
// unknown or invalid here, ResolveTopic returns an error together with a configuration that has the
// other overrides and KeepsAll.
func (c *Config) ResolveTopic(overrides map[string]string) (Topic, error) {
	if len(overrides) == 0 {
		return c.flushed(c.Topic), nil
	}
	scratch := Config{Topic: c.Topic}
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(overrides)) {
		if k := topicIndex[name]; k == nil {
			errs = append(errs, fmt.Errorf("%s is unknown to this release", name))
		} else if err := k.set(&scratch, strings.TrimSpace(overrides[name])); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", name, err))
		}
	}
	if len(errs) > 0 {
		scratch.Topic.KeepsAll = true
	}
	return c.flushed(scratch.Topic), errors.Join(errs...)
}

// flushed changes a topic's sync mode to SyncCommit if flush.messages is set, or if flush.ms is
// below the mode's time between syncs. Users set these keys of Kafka to limit the loss in a crash,
// and the mode would exceed that limit.
func (c *Config) flushed(t Topic) Topic {
	between := c.SyncInterval
	if t.Sync == SyncBackground {
		between = BackgroundSyncInterval
	}
	if t.FlushMessages < math.MaxInt64 || t.FlushMillis < between.Milliseconds() {
		t.Sync = SyncCommit
	}
	return t
}

// CheckTopicKey returns an error if there is no topic key with that name.
func CheckTopicKey(name string) error {
	if topicIndex[name] == nil {
		return unknown("topic key", name, topicIndex, refusedTopicKeys, brokerIndex)
	}
	return nil
}

// CheckTopic returns an error if a topic's overrides are invalid. internal is true for topics that
// brokers create for themselves.
func (c *Config) CheckTopic(overrides map[string]string, internal bool) error {
	for _, name := range slices.Sorted(maps.Keys(overrides)) {
		if err := CheckTopicKey(name); err != nil {
			return err
		}
		if err := topicIndex[name].Check(overrides[name]); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if err := c.CheckTopicHere(name, overrides[name]); err != nil {
			return err
		}
	}
	return c.CheckTopicTogether(overrides, internal)
}

// CheckTopicTogether returns an error if a topic's overrides contradict each other. It ignores keys
// that this release does not know.
func (c *Config) CheckTopicTogether(overrides map[string]string, internal bool) error {
	known := maps.Clone(overrides)
	maps.DeleteFunc(known, func(name, _ string) bool { return topicIndex[name] == nil })
	t, err := c.ResolveTopic(known)
	if err != nil {
		return err
	}
	if t.MinCompactionLagMillis > t.MaxCompactionLagMillis {
		return fmt.Errorf("min.compaction.lag.ms=%d is more than max.compaction.lag.ms=%d", t.MinCompactionLagMillis, t.MaxCompactionLagMillis)
	}
	if err := t.checkDeadLetters(); err != nil {
		return err
	}
	if err := t.checkDedup(internal); err != nil {
		return err
	}
	if err := t.checkTiered(); err != nil {
		return err
	}
	if _, given := overrides["cleanup.policy"]; internal && given && !t.CleanupPolicy.Compact {
		return fmt.Errorf("cleanup.policy=%s: internal topics need compact, or retention would delete their records", overrides["cleanup.policy"])
	}
	if _, given := overrides["max.message.bytes"]; internal && given && t.MaxMessageBytes < internalBatchMin {
		return fmt.Errorf("max.message.bytes=%d: internal topics need at least %d, or their coordinators cannot write", t.MaxMessageBytes, internalBatchMin)
	}
	return nil
}

// internalBatchMin is the lowest max.message.bytes of an internal topic. A coordinator must be able
// to write its smallest records, such as tombstones, or it reloads again and again.
const internalBatchMin = 1024

// DecidesWhatIsKept reports whether a topic key, or the broker key for its default, controls which
// records are kept. It also recognizes misspellings of such keys.
func DecidesWhatIsKept(name string) bool {
	if topicIndex[name] == nil && brokerIndex[name] == nil {
		return slices.ContainsFunc([]string{misspelled(name, topicIndex), misspelled(name, brokerIndex)}, func(meant string) bool {
			return meant != "" && DecidesWhatIsKept(meant)
		})
	}
	if k := brokerIndex[name]; k != nil && k.Topic != "" {
		name = k.Topic
	}
	return topicIndex[name] != nil && topicIndex[name].Restore == Enforced
}
