package retention

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/config"
)

// deleting has, for each setting that can delete something, two values. The change from the first
// to the second deletes, and the opposite change does not.
var deleting = map[string][2]string{
	"cleanup.policy":            {"", "compact"},
	"retention.ms":              {"-1", "7"},
	"retention.bytes":           {"-1", "7"},
	"delete.retention.ms":       {"86400000", "7"},
	"min.compaction.lag.ms":     {"86400000", "7"},
	"max.compaction.lag.ms":     {"86400000", "7"},
	"min.cleanable.dirty.ratio": {"0.5", "0.01"},
	"remote.storage.enable":     {"true", "false"},
	"chronik.backup":            {"", "false"},
	"backup.enable":             {"true", ""},
	"backup.keep.ms":            {"86400000", "7"},
	"group.max.idle.ms":         {"-1", "7"},
	"disk.full.retention.ms":    {"-1", "7"},
	"disk.free.min.bytes":       {"7", "1000000"},
}

// sparing has the settings that need no preview here, although their descriptions suggest it.
var sparing = []string{
	// The bucket has what they delete from the disks.
	"local.retention.bytes", "local.retention.ms", "remote.log.copy.disable",
	// They only pace or permit what another setting or a command deletes.
	"segment.bytes", "remote.log.delete.on.disable", "schemas.safe.delete", "region.accept.loss", "region.discards",
	"region.erases",
	"log.cleaner.threads", "log.cleaner.dedupe.buffer.size", "log.cleaner.io.buffer.size", "log.cleaner.io.buffer.load.factor",
	"log.cleaner.io.max.bytes.per.second", "log.cleaner.backoff.ms",
	// admin.Client.HoldLoss is its preview.
	config.HoldKey,
	// What it deletes is derived from the topic's first table, and can be built again.
	config.TableLatestKey,
	// They delete no records, backups or offsets.
	"chronik.dedup.header",
	"compression.type", "message.timestamp.type", "producer.id.expiration.ms", "broker.voter", "broker.audit", "cordoned.log.dirs",
	"advertised.listeners", "consumer.session.timeout.ms", "share.session.timeout.ms", "streams.session.timeout.ms",
}

// warnings returns what previews say about a change of a key, of a topic that has both policies.
func warnings(key, old, value string) []string {
	c := Change{Before: Keeping{policyKey: "compact,delete", earlyKey: "9"},
		After: Keeping{policyKey: "compact,delete", earlyKey: "9"}}
	c.Before[key] = old
	c.After[key] = value
	return slices.Concat(c.Before.Losses(c.After), c.Hastenings(),
		BackupLosses(key, old, value), OffsetLosses(key, old, value), c.Before.earlyLosses(c.After))
}

// A new setting whose description speaks of deletion fails this test until it has a preview, or
// is in sparing.
func TestEverySettingThatDeletesHasAPreview(t *testing.T) {
	suspect := regexp.MustCompile(`(?i)delet|eras|remov|discard|expir|retention|compact|\bke(ep|pt)|restored|remember`)
	for _, k := range slices.Concat(config.TopicKeys(), config.BrokerKeys(), config.GroupKeys()) {
		if k.NoEffect != "" || config.BrokerKey(k.Name) != nil && config.TopicKey(k.Name) == nil && !k.Dynamic {
			continue
		}
		key := cmp.Or(k.Topic, k.Name)
		values, deletes := deleting[key]
		if !deletes {
			if suspect.MatchString(k.Name+" "+k.Doc) && !slices.Contains(sparing, key) {
				t.Errorf("%s: give it a preview, or add it to sparing: %s", key, k.Doc)
			}
			continue
		}
		if said := warnings(key, values[0], values[1]); len(said) != 1 || !strings.HasPrefix(said[0], key) {
			t.Errorf("%s from %q to %q: %q", key, values[0], values[1], said)
		}
		for _, to := range values {
			if said := warnings(key, values[1], to); len(said) > 0 {
				t.Errorf("%s from %q to %q deletes nothing: %q", key, values[1], to, said)
			}
		}
		if config.TopicKey(key) != nil && !previewed(key) {
			t.Errorf("Preview ignores %s", key)
		}
	}
}
